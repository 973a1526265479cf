//! The requests that brokers send to a client.
//!
//! Requests for a `GroupConsumer` go to that member (`consumer/group/operators.rs`). This file handles
//! transaction checks, replies, and the member changes, offset resets and running info of the other
//! consumers. Any other request gets `REQUEST_CODE_NOT_SUPPORTED`, unless it is one-way.

pub(crate) mod replies;
pub(crate) mod transaction_checks;

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Excerpt, Handling, Peer, PeerRequestHandler, Response};

use self::{replies::PendingReplies, transaction_checks::TransactionCheckers};
use super::registration::{OtherMembers, group_members::GroupMembers, subscriptions::Subscriptions};
use crate::{
    message::namespace::Namespace,
    protocol::{
        code, consume::consumer_list::ConsumerGroup, json::JsonBody, offsets::reset_offset::ResetOffsets,
        operation::DecodeHeader,
    },
    runtime::futures::boxed,
};

/// Responds to the requests of brokers.
#[derive(Clone, Debug, Default)]
pub(super) struct BrokerRequests {
    pub(super) transaction_checkers: TransactionCheckers,
    pub(super) replies: PendingReplies,
    pub(super) subscriptions: Subscriptions,
    pub(super) other_members: OtherMembers,
    pub(super) group_members: GroupMembers,
    pub(super) namespace: Namespace,
}

impl BrokerRequests {
    fn members_changed(&self, broker: &Peer, request: &Command) {
        let Ok(changed) = ConsumerGroup::decode(request) else { return };
        let mut groups = self.subscriptions.groups().into_iter();
        if let Some(group) = groups.find(|group| self.namespace.qualify(group) == changed.group) {
            self.other_members.notify(broker.clone(), group);
        }
    }

    fn running_info(&self, request: &Command) -> Response {
        let named = ConsumerGroup::decode(request).ok();
        match named.and_then(|named| self.subscriptions.running_info(&named.group, &self.namespace)) {
            Some(info) => {
                Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: info.to_json() }
            }
            None => Response::not_supported(request.code()),
        }
    }
}

impl PeerRequestHandler for BrokerRequests {
    fn handle<'a>(&'a self, broker: &'a Peer, request: Command) -> Handling<'a> {
        boxed(async move {
            if let Some(member) = self.group_members.addressee(&request, &self.namespace) {
                return member.handle(broker, request).await;
            }
            match request.code() {
                // The decision is sent as a separate request.
                code::CHECK_TRANSACTION_STATE => {
                    self.transaction_checkers.check(broker, &request).await;
                }
                // Always confirm a reply, because its sender would resend a rejected one.
                code::PUSH_REPLY_MESSAGE_TO_CLIENT => self.replies.receive(broker, &request),
                code::NOTIFY_CONSUMER_IDS_CHANGED => self.members_changed(broker, &request),
                code::RESET_CONSUMER_CLIENT_OFFSET => match ResetOffsets::decode(&request) {
                    Some(reset) => self.subscriptions.reset(&reset, &self.namespace),
                    None => {
                        let group: Option<String> = request.require("group").ok();
                        let group = group.as_deref().and_then(|group| self.namespace.strip(group));
                        tracing::warn!(
                            event = "reset_request_malformed", peer = %broker,
                            group = group.as_deref().map(Excerpt::name).map(tracing::field::display),
                            "a broker sent a malformed offset reset; it was ignored"
                        )
                    }
                },
                code::GET_CONSUMER_RUNNING_INFO => return Some(self.running_info(&request)),
                unsupported => return Some(Response::not_supported(unsupported)),
            }
            Some(Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() })
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use rocketmq_transport::{EncodeOptions, FrameLimits, Opaque, Request, decode_frame};

    use super::*;

    #[tokio::test]
    async fn a_change_of_members_and_a_malformed_reply_are_confirmed_and_an_unsupported_request_is_refused() {
        let requests = BrokerRequests::default();
        let peer = "a:1".parse().unwrap();
        let limits = FrameLimits::default();
        for (code, status) in [(40, 0), (221, 3), (307, 3), (309, 3), (326, 0), (9_999, 3)] {
            let request = Request { code: Code(code), header: &(), body: Bytes::new() };
            let frame = request.encode(Opaque(1), EncodeOptions::default(), &limits).unwrap();
            let command = decode_frame(&mut BytesMut::from(&frame[..]), &limits).unwrap().unwrap();
            let response = requests.handle(&peer, command).await.unwrap();
            assert_eq!(response.code, Code(status), "{code}");
        }
    }
}
