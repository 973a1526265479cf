//! The requests that brokers send to a member.

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Handling, Peer, PeerRequestHandler, Response};

use super::{
    direct,
    member::Member,
    running_info::{offsets, running_info},
};
use crate::{
    core::group_members::GroupMember,
    protocol::{code, json::JsonBody, offsets::reset_offset::ResetOffsets},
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
                code::RESET_CONSUMER_CLIENT_OFFSET => self.reset(broker, &request).await,
                code::GET_CONSUMER_STATUS_FROM_CLIENT => {
                    let topic = request.require::<String>("topic").map_err(|error| error.to_string());
                    return Some(response(topic.map(|topic| offsets(self, &topic).to_json())));
                }
                code::GET_CONSUMER_RUNNING_INFO => return Some(response(Ok(running_info(self).to_json()))),
                code::CONSUME_MESSAGE_DIRECTLY => {
                    let consumed = direct::consume(self, broker, &request).await;
                    return Some(response(consumed.map(|result| result.to_json())));
                }
                unsupported => return Some(Response::not_supported(unsupported)),
            }
            Some(response(Ok(Bytes::new())))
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
    async fn reset(&self, broker: &Peer, request: &Command) {
        let Some(reset) = ResetOffsets::decode(request) else {
            return tracing::warn!(peer = %broker, "a reset of offsets cannot be read and is not followed");
        };
        for topic in &self.topics {
            let resets = reset.of_topic(&topic.name, self.client.routes.namespace());
            let owned = resets.filter(|(queue, _)| self.state().owned.contains_key(queue)).collect();
            for (queue, offset) in topic.fetcher.offsets.after_resets(&self.group, owned).await {
                let Some(queue) = self.state().owned.get(&queue).cloned() else { continue };
                queue.progress.reset(offset);
                queue.commit_soon();
            }
        }
    }
}

/// The operator's tool shows the text of an error.
fn response(body: Result<Bytes, String>) -> Response {
    let (code, remark, body) = match body {
        Ok(body) => (Code::SUCCESS, None, body),
        Err(remark) => (Code::SYSTEM_ERROR, Some(remark.into()), Bytes::new()),
    };
    Response { code, remark, header: Box::new(()), body }
}
