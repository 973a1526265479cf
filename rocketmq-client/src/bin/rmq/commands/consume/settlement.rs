//! Acks, and the messages that are returned to their brokers at the end.

use std::{collections::VecDeque, fmt, io, time::Duration};

use rocketmq_client::{ConsumerShutdownReport, Delivery};
use rocketmq_transport::Excerpt;
use tokio::task::JoinSet;

use super::{ack_line::AckWriter, args::AckArg, source::SourceReport};
use crate::output::stderr;

/// Acks messages while others are received, or keeps them until the end.
pub(super) struct Settlement {
    mode: AckArg,
    /// Set if the end of each ack is written.
    writer: Option<AckWriter>,
    /// The acks in flight.
    acks: JoinSet<AckEnd>,
    /// Messages that are acked together.
    batch: VecDeque<Delivery>,
    /// Messages that were not acked, and are still kept from other consumers.
    kept: VecDeque<Delivery>,
    kept_bytes: usize,
    /// Messages that could not be written, which ends the run.
    unwritten: Vec<Delivery>,
    counts: SettlementCounts,
}

/// How an ack has ended.
struct AckEnd {
    /// Whether the broker has confirmed it.
    is_confirmed: bool,
    /// Whether the line about it, if there is one, was written or its reader has closed the pipe.
    is_reported: bool,
}

/// The counts at the end of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SettlementCounts {
    acked: u64,
    returned: u64,
    /// Messages that come again only after their invisible time.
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

    /// Adds a message that nobody has seen. Its return is no failure.
    pub(super) fn add_unwritten(&mut self, delivery: Delivery) {
        self.unwritten.push(delivery);
    }

    /// Whether messages wait for others to be acked with.
    pub(super) fn has_batch(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Acks the messages that wait for others. Cancel safe: a message leaves the batch when its ack begins.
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

    /// Keeps a message that is returned at the end. The oldest ones are dropped when they are delivered again anyway, or
    /// take too much memory.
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

    /// Waits for the acks in flight, and returns the messages that were kept. `buffered` counts those that the consumer has returned.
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

    /// Waits for the end of an ack and counts it. Returns whether there was one.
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
/// How long after its return a message is delivered again.
const RETURN_DELAY: Duration = Duration::from_millis(1);
