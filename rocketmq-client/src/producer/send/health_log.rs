//! What the attempts of a send tell the log about the state of their brokers.

use rocketmq_transport::{Certainty, CloseCause, TransportError, TransportErrorKind};

use super::{open_attempt::BrokerWait, state::SendState};
use crate::{
    address::broker::BrokerAddress,
    core::health::{Evidence, Trouble, Witness},
    producer::outcome::error_kind::SendErrorKind,
    protocol::produce::send::SendStatus,
};

impl SendState<'_> {
    /// Reports the attempt that has just succeeded at `broker`.
    #[inline]
    pub(super) fn log_stored(&self, broker: &BrokerAddress) {
        // A one-way message has no response.
        let Some((status, _)) = &self.stored else { return };
        let log = self.producer.client.brokers.log();
        let trouble = match status {
            SendStatus::Stored => return log.stored(broker, self.now),
            SendStatus::SlaveNotAvailable | SendStatus::FlushSlaveTimeout => Trouble::NotReplicating,
            SendStatus::FlushDiskTimeout => Trouble::NotFlushing,
        };
        log.trouble(
            broker,
            trouble,
            Witness { topic: Some(self.message.topic()), stage: None, outcome: status },
        );
    }

    /// Reports the attempt that has just failed with `evidence` about its broker.
    #[cold]
    pub(super) fn log_failed_attempt(&self, wait: &BrokerWait<'_>, evidence: Option<Evidence>) {
        let Some(attempt) = self.attempts.last() else { return };
        let log = self.producer.client.brokers.log();
        let witness =
            Witness { topic: Some(self.message.topic()), stage: Some(attempt.stage), outcome: attempt };
        let trouble = match (attempt.error(), evidence) {
            (Some(SendErrorKind::Answer { code, .. }), Some(Evidence::Overloaded)) => {
                Some(Trouble::Refusing(*code))
            }
            (Some(SendErrorKind::Transport(error)), Some(Evidence::Unreachable | Evidence::Overtaken)) => {
                Trouble::of(error)
            }
            // A killed broker leaves the route at once, so no failed dial may follow to explain the duplicate.
            (Some(SendErrorKind::Transport(error)), None) if is_cut_off(error) => Some(Trouble::Unreachable),
            // It has ended early because it has lost its time in the client.
            (Some(SendErrorKind::Transport(error)), _) if error.client_stalled().is_some() => None,
            (_, Some(Evidence::Inconclusive)) => return log.unanswered(&wait.latency, wait.began, witness),
            _ => None,
        };
        if let Some(trouble) = trouble {
            log.trouble(&wait.latency.broker, trouble, witness);
        }
    }
}

/// Whether the other side has ended the connection after the request was written.
fn is_cut_off(error: &TransportError) -> bool {
    let is_lost = matches!(
        error.kind(),
        TransportErrorKind::ConnectionLost(CloseCause::EndOfStream | CloseCause::Io(_))
    );
    is_lost && error.certainty() == Certainty::Unknown
}
