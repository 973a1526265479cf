//! Writes responses to peer-initiated requests. They are queued like one-way requests, under separate limits.

use std::{sync::Arc, task::Waker, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use super::shared::ConnectionShared;
use crate::{
    codec::{
        Command, CommandParts, EncodeOptions,
        command::{Code, HeaderEncoding, Opaque, Response},
    },
    core::{
        budget::{Class, Cost, PeerBudget},
        deadline::{ExpiryPolicy, RequestDeadline},
        request::{Frame, Kind, OVERHEAD, RequestRecord, Terms},
        stage::{Stage, StageClock},
    },
    runtime::panic::{UserCode, catch},
};

/// Writes the response to one request of the peer.
#[derive(Debug)]
pub(super) struct ResponseWriter {
    shared: Arc<ConnectionShared>,
    /// Its [`Class::Control`] limits the responses that wait for the socket.
    budget: Arc<PeerBudget>,
    opaque: Opaque,
    encoding: HeaderEncoding,
    is_oneway: bool,
}

impl ResponseWriter {
    /// For the response to `request`.
    pub(super) fn new(shared: &Arc<ConnectionShared>, budget: &Arc<PeerBudget>, request: &Command) -> Self {
        Self {
            shared: Arc::clone(shared),
            budget: Arc::clone(budget),
            opaque: request.opaque(),
            encoding: request.encoding(),
            is_oneway: request.is_oneway(),
        }
    }

    pub(super) fn shared(&self) -> &ConnectionShared {
        &self.shared
    }

    /// Queues `response` for the socket. Returns `false` if it is dropped because too many responses are
    /// queued. The peer receives [`Code::SYSTEM_ERROR`] in place of a response that cannot be encoded, and
    /// nothing for a one-way request.
    pub(super) fn write(&self, response: &Response) -> bool {
        if self.is_oneway {
            return true;
        }
        let failure = Response {
            code: Code::SYSTEM_ERROR,
            remark: Some("the response cannot be written".into()),
            header: Box::new(()),
            body: Bytes::new(),
        };
        let encoded = [response, &failure].into_iter().find_map(|response| {
            let head = catch(UserCode::Header, || self.encode(response)).ok().flatten()?;
            Some((response, head))
        });
        let Some((response, head)) = encoded else { return false };
        let now = Instant::now();
        let frame_bytes = (head.len() + response.body.len()) as u64;
        let cost = Cost { requests: 1, bytes: frame_bytes + OVERHEAD };
        let Ok(mut permit) = self.budget.try_acquire(Class::Control, cost, now) else {
            return false;
        };
        let frame = Frame { head, body: response.body.clone(), permit: permit.split_bytes(frame_bytes) };
        let terms = Terms {
            code: response.code,
            bytes: cost.bytes,
            class: Class::Data,
            kind: Kind::Oneway,
            deadline: RequestDeadline::never(),
            expiry: ExpiryPolicy::AtDeadline,
            start_by: None,
            overdue_at: None,
            suspend: Duration::ZERO,
        };
        let clock = StageClock::start(Stage::BeforeWrite, now);
        // The record goes only into the write queue (lane). The pending table tracks only our own requests.
        let record = RequestRecord::new(self.opaque, terms, frame, permit, clock, Waker::noop());
        // A connection that has ended needs no response.
        let _ = self.shared.lanes.push(&Arc::new(record));
        true
    }

    /// The head of the frame; `None` if the response exceeds the limits.
    fn encode(&self, response: &Response) -> Option<Vec<u8>> {
        let config = &self.shared.config;
        let options = EncodeOptions { encoding: self.encoding, version: config.version };
        let mut head = Vec::new();
        let parts = CommandParts::response(response, self.opaque, options);
        parts.append_head(&mut head, &config.frame_limits()).ok()?;
        Some(head)
    }
}
