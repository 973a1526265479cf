//! Settles POP messages: acks them, or returns them to their brokers on exit.

use std::{collections::VecDeque, fmt, io, time::Duration};

use rocketmq_client::{ConsumerShutdownReport, Delivery};
use rocketmq_transport::Excerpt;
use tokio::task::JoinSet;

use super::{ack_line::AckWriter, args::AckArg, source::SourceReport};
use crate::output::stderr;

/// Acks messages while others are received, or keeps them until the end.
pub(super) struct Settlement {
    mode: AckArg,
    /// Set by `--report-acks`.
    writer: Option<AckWriter>,
    /// The acks in flight.
    acks: JoinSet<AckEnd>,
    /// Messages waiting to be acked as a batch.
    batch: VecDeque<Delivery>,
    /// Messages left unacked by `--ack none`, and still invisible to other consumers.
    kept: VecDeque<Delivery>,
    kept_bytes: usize,
    /// Messages that could not be written, which ends the run.
    unwritten: Vec<Delivery>,
    counts: SettlementCounts,
}

/// The result of an ack.
struct AckEnd {
    /// Whether the broker has confirmed it.
    is_confirmed: bool,
    /// False if printing the result failed for a reason other than a closed pipe.
    is_reported: bool,
}

/// The counts at the end of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SettlementCounts {
    acked: u64,
    returned: u64,
    /// Messages that will not be redelivered until their invisible time expires.
    unreturned: u64,
    /// Acks that were not confirmed.
    failed: u64,
    /// Acks whose line could not be written.
    unreported: u64,
}

impl Settlement {
    pub(super) fn new(mode: AckArg, writer: Option<AckWriter>) -> Self {
        Self {
            mode,
            writer,
            acks: JoinSet::new(),
            batch: VecDeque::new(),
            kept: VecDeque::new(),
            kept_bytes: 0,
            unwritten: Vec::new(),
            counts: SettlementCounts::default(),
        }
    }

    /// Adds a message that was written. Waits while [`MAX_ACKS`] acks are in flight.
    pub(super) async fn add_written(&mut self, delivery: Delivery) {
        match self.mode {
            AckArg::None => self.keep(delivery),
            AckArg::Each => self.ack(delivery).await,
            AckArg::Batch => {
                self.batch.push_back(delivery);
                if self.batch.len() >= BATCH {
                    self.ack_batch().await;
                }
            }
        }
    }

    /// Adds a message that was never printed. It is released on exit, which does not count as a failed
    /// attempt.
    pub(super) fn add_unwritten(&mut self, delivery: Delivery) {
        self.unwritten.push(delivery);
    }

    /// Whether any messages are waiting for a batch ack.
    pub(super) fn has_batch(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Acks the pending batch. Cancel safe: a message is removed from the batch only when its ack starts.
    pub(super) async fn ack_batch(&mut self) {
        while self.has_batch() {
            if self.acks.len() >= MAX_ACKS {
                self.next_ack().await;
            }
            if let Some(delivery) = self.batch.pop_front() {
                self.ack(delivery).await;
            }
        }
    }

    async fn ack(&mut self, delivery: Delivery) {
        if self.acks.len() >= MAX_ACKS {
            self.next_ack().await;
        }
        let writer = self.writer.clone();
        self.acks.spawn(async move {
            let acked = delivery.ack().await;
            if let Err(error) = &acked {
                let id = Excerpt::name(delivery.message_id());
                stderr::print(&format!("message {id} was not acked: {error}"));
            }
            let written = match writer {
                Some(writer) => writer.write(&delivery, &acked).await,
                None => Ok(()),
            };
            AckEnd {
                is_confirmed: acked.is_ok(),
                is_reported: written
                    .map_or_else(|error| error.kind() == io::ErrorKind::BrokenPipe, |()| true),
            }
        });
    }

    /// Keeps a message, to return it on exit. The oldest messages are dropped once their invisible time has
    /// expired, or to stay within the memory limit.
    fn keep(&mut self, delivery: Delivery) {
        self.kept_bytes += cost(&delivery);
        self.kept.push_back(delivery);
        while let Some(oldest) = self.kept.front()
            && (self.kept_bytes > MAX_KEPT_BYTES || oldest.invisible_for() == Some(Duration::ZERO))
        {
            self.kept_bytes -= cost(oldest);
            self.kept.pop_front();
            self.counts.unreturned += 1;
        }
    }

    /// Waits for the acks in flight, and returns the kept messages to their brokers. `buffered` counts the
    /// prefetched messages that the consumer's shutdown handled.
    pub(super) async fn finish(mut self, buffered: ConsumerShutdownReport) -> SettlementCounts {
        self.counts.returned += buffered.returned;
        self.counts.unreturned += buffered.unreturned;
        self.ack_batch().await;
        while self.next_ack().await {}
        let mut returns = JoinSet::new();
        for delivery in self.kept {
            returns.spawn(async move { delivery.retry_after(RETURN_DELAY).await.is_ok() });
        }
        for delivery in self.unwritten {
            returns.spawn(async move { delivery.release().await.is_ok() });
        }
        while let Some(ended) = returns.join_next().await {
            let is_returned = ended.unwrap_or(false);
            self.counts.returned += u64::from(is_returned);
            self.counts.unreturned += u64::from(!is_returned);
        }
        self.counts
    }

    /// Waits for an ack to complete, and counts it. Returns false if none is in flight.
    async fn next_ack(&mut self) -> bool {
        let Some(ended) = self.acks.join_next().await else { return false };
        let AckEnd { is_confirmed, is_reported } =
            ended.unwrap_or(AckEnd { is_confirmed: false, is_reported: true });
        self.counts.acked += u64::from(is_confirmed);
        self.counts.failed += u64::from(!is_confirmed);
        self.counts.unreported += u64::from(!is_reported);
        true
    }
}

impl SourceReport for SettlementCounts {
    fn is_complete(&self) -> bool {
        self.failed == 0 && self.unreported == 0
    }
}

impl fmt::Display for SettlementCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "acked: {}, returned to the brokers: {}", self.acked, self.returned)?;
        for (name, count) in [
            ("failed acks", self.failed),
            ("acks whose line was not written", self.unreported),
            ("not returned", self.unreturned),
        ] {
            if count > 0 {
                write!(f, ", {name}: {count}")?;
            }
        }
        Ok(())
    }
}

/// The memory of a message that is kept, roughly.
fn cost(delivery: &Delivery) -> usize {
    delivery.body().len() + 1_024
}

/// The maximum number of acks in flight.
const MAX_ACKS: usize = 1_024;
/// The number of messages that are acked together.
const BATCH: usize = 32;
/// The memory for messages that are kept until the end.
const MAX_KEPT_BYTES: usize = 64 << 20;
/// The redelivery delay of a returned message.
const RETURN_DELAY: Duration = Duration::from_millis(1);
