//! Transactions: commits, rollbacks, and the broker's checks of undecided transactions.

use std::time::Duration;

use rocketmq_transport::{Code, Command, Request, Response};
use tokio::time::Instant;

use super::{Brokers, Record, header, sends::decode_properties, size, status};
use crate::support::records::{Place, record_at};

/// The message of an undecided transaction.
#[derive(Debug)]
pub(crate) struct HalfMessage {
    record: Record,
    /// The properties as the producer sent them.
    properties: String,
    stored_at: Instant,
    checks: usize,
}

impl Brokers {
    pub(super) fn begin_transaction(&mut self, record: Record, properties: &str) -> Response {
        self.next_half_offset += 1;
        let receipt = self.receipt(&record.queue, self.next_half_offset, 1);
        let half =
            HalfMessage { record, properties: properties.to_owned(), stored_at: Instant::now(), checks: 0 };
        self.half_messages.insert(self.next_half_offset, half);
        receipt
    }

    /// Commits or rolls back a transaction. The first decision wins, as it does behind the proxy.
    pub(super) fn end_transaction(&mut self, request: &Command) -> Response {
        if let Some(half) = self.half_messages.remove(&size(request, "tranStateTableOffset"))
            && size(request, "commitOrRollback") == COMMIT
        {
            self.store(half.record);
        }
        status(0, "")
    }

    /// Runs one round of checks on each running master. A check counts towards the limit even if the group
    /// has no producer there.
    pub(crate) fn check_transactions(&mut self) {
        for (offset, mut half) in std::mem::take(&mut self.half_messages) {
            if !self.broker(half.record.queue.broker()).is_master_down
                && half.stored_at.elapsed() >= FIRST_CHECK
            {
                if half.checks == MAX_CHECKS {
                    continue;
                }
                half.checks += 1;
                self.ask_about(offset, &half);
            }
            self.half_messages.insert(offset, half);
        }
    }

    /// Sends a check to one of the group's producers, chosen round-robin.
    fn ask_about(&self, offset: usize, half: &HalfMessage) {
        let Record { queue, body, .. } = &half.record;
        let properties = decode_properties(&half.properties);
        let master = self.master(queue.broker());
        let of_group = self
            .producers
            .values()
            .filter(|it| it.caller.server == master && it.group == properties["PGROUP"]);
        let Some(producer) = of_group.cycle().nth(offset % 4 + half.checks) else { return };
        let header = &header([
            ("topic", queue.topic()),
            ("tranStateTableOffset", &offset.to_string()),
            ("commitLogOffset", "0"),
            ("msgId", properties["UNIQ_KEY"]),
            ("transactionId", properties["UNIQ_KEY"]),
            ("bname", queue.broker()),
        ]);
        let place = Place { topic: queue.topic(), queue: 0, queue_offset: 0, log_offset: 0, retries: 0 };
        let body = record_at(place, 0, body, &half.properties).into();
        producer.caller.client.notify(&Request { code: Code(CHECK), header, body });
    }
}

const CHECK: i32 = 39;
const COMMIT: usize = 8;
const FIRST_CHECK: Duration = Duration::from_secs(6);
/// After this many checks, the message is discarded.
const MAX_CHECKS: usize = 15;
