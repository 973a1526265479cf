//! The numbers of messages by their outcome.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
};

use crate::core::ShutdownReport;

/// The messages that [`Consumer::run`](crate::Consumer::run) has passed to its function, by their outcome. For the other consumers, see
/// [`GroupShutdownReport::processed`](crate::GroupShutdownReport::processed) and
/// [`PullShutdownReport::processed`](crate::PullShutdownReport::processed).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerReport {
    /// Messages that the broker has confirmed as processed.
    pub acked: u64,
    /// Messages for which the function returned an error or panicked. They are delivered again, or have become dead letters.
    pub failed: u64,
    /// Messages that were processed, but whose ack was not confirmed. They may be delivered again. This includes those of a batch
    /// whose record was not acked because of another message.
    pub unconfirmed: u64,
    /// Messages whose processing was stopped. At the bound of a shutdown they are returned to their brokers, and delivered again at once.
    /// If the future of `run` was dropped, they are delivered again after their invisible time.
    pub stopped: u64,
}

/// The result of [`Consumer::shutdown`](crate::Consumer::shutdown).
///
/// Messages from [`receive`](crate::Consumer::receive) that the application has not settled are not counted. They can still be
/// acked, and [`Client::shutdown`](crate::Client::shutdown) waits for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerShutdownReport {
    /// The messages of all calls of [`Consumer::run`](crate::Consumer::run) since the consumer was built.
    pub processed: ConsumerReport,
    /// Buffered messages that their brokers have taken back, so that other consumers receive them at once. A batch that is stored as one
    /// record counts once.
    pub returned: u64,
    /// The same whose return was not confirmed within the bound. They are delivered again after their invisible time at the latest.
    pub unreturned: u64,
    /// Messages that this consumer has moved to the dead letters. A batch that is stored as one record counts once.
    pub dead_letters: u64,
    /// Deliveries of messages that [cannot be read](crate::ConsumerBuilder::on_unreadable).
    pub unreadable: u64,
    /// Calls of [`Delivery::ack_in_background`](crate::Delivery::ack_in_background) that no broker has confirmed. Their messages may be
    /// delivered again.
    pub unconfirmed_acks: u64,
}

/// The outcome of a message that was processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handled {
    Acked,
    Failed,
    Unconfirmed,
    Stopped,
}

/// The counters of a consumer. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters {
    own: Arc<Mutex<Counts>>,
    /// Those of the consumer, if these are of one run.
    total: Option<Arc<Mutex<Counts>>>,
}

#[derive(Debug, Default)]
struct Counts {
    report: ConsumerShutdownReport,
    in_progress: u64,
    /// The messages in progress that only wait for the confirmation of their acks.
    acking: u64,
}

/// Messages that are processed together. The drop counts their outcome.
#[derive(Debug)]
pub(crate) struct InProgress {
    counters: Counters,
    messages: u64,
    /// Its part of [`Counts::acking`].
    acking: u64,
    /// `None` if the processing was stopped, or has panicked.
    pub(crate) outcome: Option<Handled>,
}

impl ConsumerReport {
    /// The messages that have ended since `before`, as the shutdown of a client counts them.
    pub(crate) fn since(self, before: Self) -> ShutdownReport {
        let growth = |count: fn(Self) -> u64| {
            usize::try_from(count(self).saturating_sub(count(before))).unwrap_or(usize::MAX)
        };
        let unfinished = growth(|it| it.stopped) + growth(|it| it.unconfirmed);
        ShutdownReport {
            finished: growth(|it| it.acked + it.failed + it.unconfirmed + it.stopped) - unfinished,
            unfinished,
            ..ShutdownReport::default()
        }
    }

    const fn count(&mut self, handled: Handled, messages: u64) {
        match handled {
            Handled::Acked => self.acked += messages,
            Handled::Failed => self.failed += messages,
            Handled::Unconfirmed => self.unconfirmed += messages,
            Handled::Stopped => self.stopped += messages,
        }
    }
}

impl Counters {
    /// New counters for one run, whose changes also apply to these.
    pub(crate) fn of_run(&self) -> Self {
        Self { own: Arc::default(), total: Some(Arc::clone(&self.own)) }
    }

    pub(crate) fn begin_processing(&self, messages: usize) -> InProgress {
        let messages = messages as u64;
        self.update(|counts| counts.in_progress += messages);
        InProgress { counters: self.clone(), messages, acking: 0, outcome: None }
    }

    /// Counts the confirmation of an ack that was counted as unconfirmed.
    pub(crate) fn confirm_ack(&self) {
        self.update(|counts| {
            counts.report.processed.unconfirmed -= 1;
            counts.report.processed.acked += 1;
        });
    }

    /// Counts a buffered message that is returned to its broker.
    pub(crate) fn begin_return(&self) {
        self.update(|counts| counts.report.unreturned += 1);
    }

    /// Counts the confirmation of a return.
    pub(crate) fn confirm_return(&self) {
        self.update(|counts| {
            counts.report.unreturned -= 1;
            counts.report.returned += 1;
        });
    }

    /// Counts an ack that the application does not await.
    pub(crate) fn begin_background_ack(&self) {
        self.update(|counts| counts.report.unconfirmed_acks += 1);
    }

    pub(crate) fn confirm_background_ack(&self) {
        self.update(|counts| counts.report.unconfirmed_acks -= 1);
    }

    /// Whether a processed message waits for the confirmation of its ack.
    pub(crate) fn is_acking(&self) -> bool {
        lock(&self.own).acking > 0
    }

    pub(crate) fn add_dead_letter(&self) {
        self.update(|counts| counts.report.dead_letters += 1);
    }

    pub(crate) fn add_unreadable(&self) {
        self.update(|counts| counts.report.unreadable += 1);
    }

    /// The numbers at this moment. Messages that are still processed count as stopped.
    pub(crate) fn report(&self) -> ConsumerShutdownReport {
        let counts = lock(&self.own);
        let mut report = counts.report;
        report.processed.stopped += counts.in_progress - counts.acking;
        report.processed.unconfirmed += counts.acking;
        report
    }

    /// The messages whose processing has ended.
    pub(crate) fn ended(&self) -> ConsumerReport {
        lock(&self.own).report.processed
    }

    fn update(&self, change: impl Fn(&mut Counts)) {
        self.total.iter().chain([&self.own]).for_each(|counts| change(&mut lock(counts)));
    }
}

impl InProgress {
    /// Separates one of the messages, so that it can have an outcome of its own.
    pub(crate) fn split(&mut self) -> Self {
        self.messages -= 1;
        Self { counters: self.counters.clone(), messages: 1, acking: 0, outcome: None }
    }

    /// Records that only the confirmation of the acks is left.
    pub(crate) fn acking(mut self) -> Self {
        (self.acking, self.outcome) = (self.messages, Some(Handled::Unconfirmed));
        self.counters.update(|counts| counts.acking += self.acking);
        self
    }

    /// Counts the outcome, and returns the counters.
    pub(crate) fn end(self) -> Counters {
        self.counters.clone()
    }
}

impl Drop for InProgress {
    fn drop(&mut self) {
        let unfinished = if thread::panicking() { Handled::Failed } else { Handled::Stopped };
        self.counters.update(|counts| {
            counts.in_progress -= self.messages;
            counts.acking -= self.acking;
            counts.report.processed.count(self.outcome.unwrap_or(unfinished), self.messages);
        });
    }
}

fn lock(counts: &Mutex<Counts>) -> MutexGuard<'_, Counts> {
    // No code that can panic runs under the lock.
    counts.lock().unwrap_or_else(PoisonError::into_inner)
}
