//! The rules for a run.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    time::Duration,
};

use rocketmq_client::SendError;
use tokio::time::Instant;

use super::{
    Fault, SLAVE_NOT_AVAILABLE, Schedule,
    load::{Call, PACE},
};
use crate::support::{
    group_brokers::{Brokers, END_TRANSACTION, messages_of, text},
    group_network::Exchange,
    values::SECOND,
};

/// What happened in a run.
pub(super) struct Run {
    pub(super) schedule: Schedule,
    /// When the fault began and ended.
    pub(super) began: Instant,
    pub(super) ended: Instant,
    /// When the application resumed its keys.
    pub(super) resumed: Instant,
    pub(super) refused_new_key: Option<SendError>,
    pub(super) shutdown: Duration,
    pub(super) calls: Vec<Call>,
    pub(super) exchanges: Vec<Exchange>,
}

type Verdict = Result<(), String>;

fn require(holds: bool, violation: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(violation()) }
}

impl Schedule {
    /// How long a fault may hold up bystanders: one timeout from the call that finds it, and then until the
    /// next lookup or probe.
    fn grace(self) -> Duration {
        PACE + self.timeout + PACE
    }
}

impl Run {
    pub(super) fn violations(&self, brokers: &Brokers) -> Vec<String> {
        let verdicts = [
            self.bystanders_succeed(),
            self.bystanders_keep_their_rate(),
            self.copies_are_few(),
            self.producer_is_as_good_as_new(),
            self.receipts_are_true(brokers),
            self.no_commit_is_repeated(),
        ];
        verdicts.into_iter().filter_map(Result::err).collect()
    }

    fn bystanders_succeed(&self) -> Verdict {
        let is_affected = |call: &Call| match self.schedule.fault {
            Fault::NameServerRestart => false,
            Fault::AbsentBroker | Fault::ReplicaAway => {
                call.queue().0 == "b" && self.began <= call.ended && call.began <= self.resumed
            }
            Fault::LostCommitResponses => self.began <= call.ended && call.began <= self.began + 2 * PACE,
        };
        let errors = self.calls.iter().filter(|call| !is_affected(call)).filter_map(|it| it.error.as_ref());
        match Vec::from_iter(errors)[..] {
            [] => Ok(()),
            ref errors => Err(format!("{} calls of bystanders failed, such as: {}", errors.len(), errors[0])),
        }
    }

    fn bystanders_keep_their_rate(&self) -> Verdict {
        iter::successors(Some(self.began + self.schedule.grace()), |from| Some(*from + WINDOW / 4))
            .take_while(|from| *from + WINDOW <= self.ended)
            .try_for_each(|from| self.keeps_rate("a", from))
    }

    /// Besides the requests that were in flight, a broker without its replica stores a few messages at first,
    /// and then one a second.
    fn copies_are_few(&self) -> Verdict {
        let failed = self.exchanges.iter().filter_map(|exchange| match exchange.response {
            Some((answered, SLAVE_NOT_AVAILABLE)) => Some((exchange, answered)),
            _ => None,
        });
        let Some(known) = failed.clone().map(|(_, answered)| answered).min() else { return Ok(()) };
        let later = failed.map(|(exchange, _)| exchange).filter(|exchange| exchange.arrived > known);
        let copies = Vec::from_iter(later.flat_map(|it| vec![it.arrived; messages_of(&it.request).len()]));
        for (index, first) in copies.iter().enumerate() {
            for (last, count) in copies[index..].iter().zip(1..) {
                let time = *last - *first;
                require(count <= time.as_secs() + 5, || format!("b stored {count} copies in {time:?}"))?;
            }
        }
        Ok(())
    }

    fn producer_is_as_good_as_new(&self) -> Verdict {
        self.refused_new_key.as_ref().map_or(Ok(()), |error| Err(format!("a new key failed: {error}")))?;
        for broker in ["a", "b"] {
            self.keeps_rate(broker, self.resumed)?;
            let slowest = |from| self.confirmed(broker, from).map(|call| call.ended - call.began).max();
            let (before, after) = (slowest(self.began - WINDOW), slowest(self.resumed));
            require(after <= before.map(|time| 2 * time), || {
                format!("{after:?} at {broker}, was {before:?}")
            })?;
        }
        require(self.shutdown < SECOND, || format!("the shutdown took {:?}", self.shutdown))
    }

    /// Each confirmed message is stored, and no message is outside the queue of its key.
    fn receipts_are_true(&self, brokers: &Brokers) -> Verdict {
        let mut queues = BTreeMap::<_, BTreeSet<_>>::new();
        for record in &brokers.log {
            queues.entry(record.message).or_default().insert((record.queue.broker(), record.queue.id()));
        }
        for call in &self.calls {
            for message in call.messages.clone() {
                let found = queues.get(&message);
                let is_true = found.map_or(call.error.is_some(), |it| it.iter().eq([&call.queue()]));
                require(is_true, || format!("m{message} for {:?} is in {found:?}", call.queue()))?;
            }
        }
        Ok(())
    }

    /// A real broker would deliver the message twice.
    fn no_commit_is_repeated(&self) -> Verdict {
        let mut offsets = BTreeSet::new();
        let commits = self.exchanges.iter().filter(|it| it.request.code().0 == END_TRANSACTION);
        commits.map(|commit| text(&commit.request, "tranStateTableOffset")).try_for_each(|offset| {
            require(offsets.insert(offset.clone()), || format!("transaction {offset} was committed twice"))
        })
    }

    /// `broker` confirms 90 % as many calls in the window that begins at `from` as it did before the fault.
    fn keeps_rate(&self, broker: &str, from: Instant) -> Verdict {
        let [before, now] = [self.began - WINDOW, from].map(|from| self.confirmed(broker, from).count());
        require(before > 0 && 10 * now >= 9 * before, || {
            format!("{broker} confirmed {now} calls against {before}, from {:?} on", from - self.began)
        })
    }

    fn confirmed(&self, broker: &str, from: Instant) -> impl Iterator<Item = &Call> {
        let window = from..from + WINDOW;
        let confirmed = self.calls.iter().filter(|call| call.error.is_none());
        confirmed.filter(move |call| call.queue().0 == broker && window.contains(&call.ended))
    }
}

/// The time over which rates are compared. A burst more or less makes a difference of 5 %.
pub(super) const WINDOW: Duration = Duration::from_secs(32);
