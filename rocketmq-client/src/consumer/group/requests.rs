//! The requests that brokers send to a member.

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Handling, Peer, PeerRequestHandler, Response};

use super::member::Member;
use crate::{
    core::group_members::GroupMember,
    protocol::{code, offsets::reset_offset::ResetOffsets},
};

impl GroupMember for Member {
    fn has_ended(&self) -> bool {
        self.closing.is_cancelled() && self.running.is_empty()
    }
}

impl PeerRequestHandler for Member {
    fn handle<'a>(&'a self, broker: &'a Peer, request: Command) -> Handling<'a> {
        Box::pin(async move {
            match request.code() {
                code::NOTIFY_CONSUMER_IDS_CHANGED => self.members_changed(broker),
                code::RESET_CONSUMER_CLIENT_OFFSET => self.reset(broker, &request),
                unsupported => return Some(Response::not_supported(unsupported)),
            }
            Some(Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() })
        })
    }
}

impl Member {
    fn members_changed(&self, broker: &Peer) {
        if let Some(notice) = self.state().notices.get(broker) {
            notice.notify_one();
        }
    }

    /// Each member gets the offsets of all queues. The broker has not stored them.
    fn reset(&self, broker: &Peer, request: &Command) {
        let Some(reset) = ResetOffsets::decode(request) else {
            return tracing::warn!(peer = %broker, "a reset of offsets cannot be read and is not followed");
        };
        for (queue, offset) in
            self.topics.iter().flat_map(|topic| reset.of_topic(&topic.name, self.client.routes.namespace()))
        {
            let Some(queue) = self.state().owned.get(&queue).cloned() else { continue };
            queue.progress.reset(offset);
            queue.commit_soon();
        }
    }
}
