//! The messages in the buffer of a consumer, with their leases.

use tokio::time::Instant;

use super::{
    error::ReceiveError,
    lease::Lease,
    window::{Buffered, Window},
};
use crate::message::received::PackedMessage;

/// A message that the broker has made invisible to other consumers.
#[derive(Debug)]
pub(super) struct Leased {
    pub(super) message: PackedMessage,
    pub(super) lease: Lease,
}

impl Buffered for Leased {
    fn body_len(&self) -> usize {
        self.message.stored_len()
    }
}

impl Window<Leased> {
    /// Waits for the next message whose invisible time has not ended. Cancel safe: a message is either returned or stays in the buffer.
    pub(super) async fn next(&self) -> Result<Leased, ReceiveError> {
        let mut is_adapted = false;
        loop {
            let arrived = self.arrived();
            let (next, expired) = self.try_next(Instant::now());
            if expired > 0 {
                tracing::warn!(messages = expired, "the invisible time of buffered messages has ended");
            }
            if expired > 0 || (next.is_none() && !is_adapted) {
                // Without this, messages would expire again and again, and use up their attempts.
                self.adapt(expired);
                is_adapted = true;
            }
            if let Some(next) = next {
                return next;
            }
            arrived.await;
        }
    }

    /// Takes the next message, or a failure. Returns the number of messages before it whose invisible time has ended, too.
    fn try_next(&self, now: Instant) -> (Option<Result<Leased, ReceiveError>>, usize) {
        let mut expired = 0;
        loop {
            match self.pop() {
                Some(leased) if leased.lease.record.is_valid(now) => return (Some(Ok(leased)), expired),
                Some(_) => expired += 1,
                None => return (self.take_failure().map(Err), expired),
            }
        }
    }
}
