//! The younger messages of a batch whose request has expired without a response.
//!
//! A request ends at the first deadline of its messages, so that none is written too late. The others can still get its
//! response in time.

use std::{collections::BTreeSet, future::pending, pin::pin};

use rocketmq_transport::Certainty;
use tokio::time::Instant;

use super::sending::{Sending, first_deadline};
use crate::{
    producer::{outcome::error::SendError, state::batch::BatchEnd},
    runtime::{futures::boxed, time::until},
};

impl Sending<'_> {
    /// Like [`end`](Self::end), but each message waits for a late confirmation until its own deadline.
    pub(super) async fn end_when_heard(mut self, mut end: BatchEnd) {
        if let Err(error) = &end.result
            && error.certainty() == Certainty::Unknown
        {
            boxed(self.wait_for_confirmation(error.clone(), &mut end)).await;
        }
        self.end(end);
    }

    /// Fails the messages as they expire. Afterwards `end` has the result of those that are left.
    async fn wait_for_confirmation(&mut self, error: SendError, end: &mut BatchEnd) {
        let transport = &self.sender.producer.client.transport;
        let mut confirmation = pin!(error.late_receipt());
        self.fail_expired(end);
        while !self.entries.is_empty() {
            let deadline = first_deadline(&self.entries);
            let expired = async {
                until(deadline.at(), pending::<()>()).await;
                for attempt in error.attempts() {
                    // If this process has stood still, the response may be in the socket already.
                    transport.catch_up(attempt.peer()).await;
                }
            };
            tokio::select! {
                biased;
                receipt = &mut confirmation => {
                    end.result = receipt.ok_or_else(|| error.extended_to(Instant::now()));
                    return;
                }
                () = expired => end.result = Err(error.extended_to(Instant::now())),
            }
            self.fail_expired(end);
        }
    }

    fn fail_expired(&mut self, end: &mut BatchEnd) {
        let now = Instant::now();
        // The later messages of their keys fail, too. An application that submits the failed ones again would otherwise
        // put an older message last.
        let expired = self.entries.iter().filter(|entry| entry.deadline.is_expired(now));
        let keys: BTreeSet<String> =
            expired.filter_map(|entry| entry.message.sharding_key()).map(String::from).collect();
        self.end_except(end, |entry| !entry.deadline.is_expired(now) && !keys.contains(entry.key()));
    }
}
