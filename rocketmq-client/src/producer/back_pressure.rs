//! Sends that wait, so that a producer has a limited number of them in flight.

use rocketmq_transport::{Limit, Stage};
use tokio::time::Instant;

use super::{
    builder::ProducerBuilder,
    failure::SendErrorKind,
    send_permits::{SendPermit, SendPermits},
    send_state::SendState,
};
use crate::runtime::wait::until;

impl ProducerBuilder {
    /// Limits the sends in flight, by their number and the bytes of their bodies. Others wait for their turn, first come, first served, within
    /// their budgets. Default: no limit.
    ///
    /// Without it, sends that exceed the limits of the [`TransportConfig`](rocketmq_transport::TransportConfig) fail at once, so that a service
    /// can refuse work. With a lower limit here, the application can begin any number of sends at the same time. A batch counts as one send,
    /// and a message that is larger than the limit is sent alone.
    ///
    /// # Examples
    ///
    /// ```
    /// use rocketmq_client::{Producer, transport::Limit};
    ///
    /// let builder = Producer::builder("shop").max_in_flight(Limit { requests: 1_024, bytes: 64 << 20 });
    /// ```
    pub const fn max_in_flight(mut self, limit: Limit) -> Self {
        self.max_in_flight = Some(limit);
        self
    }
}

impl SendState<'_> {
    /// Waits until the send may begin.
    pub(super) async fn wait_for_permit<'a>(
        &mut self,
        permits: &'a SendPermits,
    ) -> Result<SendPermit<'a>, SendErrorKind> {
        if self.producer.member.is_closed() && !self.is_accepted {
            return Err(SendErrorKind::Closed);
        }
        self.is_accepted = true;
        self.clock.enter(Stage::Admission, self.now);
        let permit = tokio::select! {
            biased;
            () = self.producer.member.stopped() => return Err(SendErrorKind::Closed),
            permit = until(self.deadline.at(), permits.take(self.message.body().len())) => permit,
        };
        self.now = Instant::now();
        let permit = permit.ok_or(SendErrorKind::DeadlineExpired)?;
        self.clock.enter(Stage::Route, self.now);
        Ok(permit)
    }
}
