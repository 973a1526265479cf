//! A producer's recent commits and rollbacks, from which it answers transaction checks.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
    time::Duration,
};

use rocketmq_transport::{Certainty, Stage};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::protocol::produce::end_transaction::EndTransaction;

/// Commits that may not have taken effect, returned by
/// [`Producer::confirm_commits`](crate::Producer::confirm_commits). Their messages are delivered only if a
/// producer of the group answers the broker's check.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnconfirmedCommits {
    /// The number of unconfirmed commits, including any that the producer has forgotten. It remembers at most
    /// 65,536.
    pub count: usize,
    /// The message ids of the remembered commits, oldest first.
    pub message_ids: Vec<String>,
}

impl fmt::Debug for UnconfirmedCommits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UnconfirmedCommits({self})")
    }
}

impl UnconfirmedCommits {
    /// The stable identifier of the failure: `RMQ-C21`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C21"
    }

    /// Always [`Stage::AwaitingResponse`], the last stage that the commits may have reached.
    #[must_use]
    pub fn stage(&self) -> Stage {
        Stage::AwaitingResponse
    }

    /// Always [`Certainty::Unknown`]: the commits may have taken effect.
    #[must_use]
    pub fn certainty(&self) -> Certainty {
        Certainty::Unknown
    }
}

impl fmt::Display for UnconfirmedCommits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = &self.message_ids[..self.message_ids.len().min(MAX_LISTED)];
        write!(f, "{} commits are unconfirmed, and their messages may never be delivered:", self.count)?;
        listed.iter().try_for_each(|id| write!(f, " {id}"))?;
        if self.count > listed.len() { f.write_str(" ...") } else { Ok(()) }
    }
}

impl std::error::Error for UnconfirmedCommits {}

/// Decisions by message id. Unconfirmed commits have a limit of their own, so that other transactions do not
/// displace them.
#[derive(Debug, Default)]
pub(super) struct EndedTransactions {
    decisions: HashMap<Arc<str>, EndedEntry>,
    /// The ids of unconfirmed commits, by the number of their entry.
    unconfirmed: BTreeMap<u64, Arc<str>>,
    /// The ids of rollbacks and confirmed commits, by entry number. A broker still checks these if it lost
    /// the decision in a crash.
    settled: BTreeMap<u64, Arc<str>>,
    next_number: u64,
    /// The number of unconfirmed commits that were removed at the limit.
    forgotten: usize,
}

#[derive(Debug)]
struct EndedEntry {
    number: u64,
    decision: i32,
    /// Until when a broker may check the transaction, if it has not applied the decision.
    checked_until: Instant,
    /// Cancelled when the commit is confirmed, if a caller waits for that.
    waiter: Option<CancellationToken>,
}

impl EndedTransactions {
    /// Adds a decision. If that displaces an unconfirmed commit, returns how many were displaced so far.
    pub(super) fn add(
        &mut self,
        id: &str,
        decision: i32,
        waiter: Option<CancellationToken>,
    ) -> Option<usize> {
        let id = Arc::<str>::from(id);
        let number = self.next_number;
        self.next_number += 1;
        let checked_until = Instant::now() + CHECK_PERIOD;
        self.decisions.insert(id.clone(), EndedEntry { number, decision, checked_until, waiter });
        if decision != EndTransaction::COMMIT {
            self.settle(number, id);
            return None;
        }
        self.unconfirmed.insert(number, id);
        if self.unconfirmed.len() <= MAX_UNCONFIRMED {
            return None;
        }
        self.decisions.remove(&self.unconfirmed.pop_first()?.1);
        self.forgotten += 1;
        Some(self.forgotten)
    }

    /// The decision with which to answer a check.
    pub(super) fn decision(&self, id: &str) -> Option<i32> {
        Some(self.decisions.get(id)?.decision)
    }

    /// Records that a commit has taken effect. Returns its waiter, which the caller cancels outside the lock.
    pub(super) fn confirm(&mut self, id: &str) -> Option<CancellationToken> {
        let entry = self.decisions.get_mut(id)?;
        let waiter = entry.waiter.take();
        let (number, id) = self.unconfirmed.remove_entry(&entry.number)?;
        self.settle(number, id);
        waiter
    }

    /// Until when a check may still come for an unconfirmed commit. `None` if none is expected any more.
    pub(super) fn last_check(&self, now: Instant) -> Option<Instant> {
        let entries = self.unconfirmed.values().rev().filter_map(|id| self.decisions.get(id));
        entries.map(|entry| entry.checked_until).find(|until| *until > now)
    }

    /// Whether `id` is an unconfirmed commit for which a check may still come.
    pub(super) fn expects_check(&self, id: &str, now: Instant) -> bool {
        let entry = self.decisions.get(id);
        entry.is_some_and(|entry| entry.checked_until > now && self.unconfirmed.contains_key(&entry.number))
    }

    /// Records that no check is expected for `id` after `now`. The commit stays unconfirmed and remembered.
    pub(super) fn expect_no_check(&mut self, id: &str, now: Instant) {
        if let Some(entry) = self.decisions.get_mut(id) {
            entry.checked_until = now;
        }
    }

    /// Whether a check could still confirm a commit.
    pub(super) fn awaits_checks(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    pub(super) fn unconfirmed(&self) -> Option<UnconfirmedCommits> {
        let count = self.unconfirmed.len() + self.forgotten;
        let message_ids = self.unconfirmed.values().map(ToString::to_string).collect();
        (count > 0).then_some(UnconfirmedCommits { count, message_ids })
    }

    fn settle(&mut self, number: u64, id: Arc<str>) {
        self.settled.insert(number, id);
        if self.settled.len() > MAX_SETTLED
            && let Some((_, oldest)) = self.settled.pop_first()
        {
            self.decisions.remove(&oldest);
        }
    }
}

/// How long brokers check a transaction by default: 15 times, once a minute in version 4. A commit that is
/// still unconfirmed then has lost its response, or another producer has answered its check.
const CHECK_PERIOD: Duration = Duration::from_mins(15);
/// Enough for a minute at 1,000 commits per second behind a proxy, where only a broker's check confirms a
/// commit.
const MAX_UNCONFIRMED: usize = 65_536;
/// How many finished transactions are remembered. 5.x brokers record a decision up to 3 s late, and may check
/// the transaction until then.
const MAX_SETTLED: usize = 8_192;
/// The maximum number of ids in the error message.
const MAX_LISTED: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unconfirmed_commits_displace_one_and_it_is_still_counted() {
        let mut ended = EndedTransactions::default();
        for id in 0..MAX_UNCONFIRMED - 1 {
            assert_eq!(ended.add(&id.to_string(), EndTransaction::COMMIT, None), None);
        }
        for id in 0..MAX_SETTLED {
            ended.add(&format!("r{id}"), EndTransaction::ROLLBACK, None);
            ended.add(&format!("c{id}"), EndTransaction::COMMIT, None);
            ended.confirm(&format!("c{id}"));
        }
        assert_eq!((ended.decision("0"), ended.decision("c0")), (Some(EndTransaction::COMMIT), None));
        assert_eq!(["a", "b"].map(|id| ended.add(id, EndTransaction::COMMIT, None)), [None, Some(1)]);
        assert_eq!(ended.decisions.len(), MAX_UNCONFIRMED + MAX_SETTLED);
        let left = ended.unconfirmed().unwrap();
        assert_eq!((left.count, &*left.message_ids[0]), (MAX_UNCONFIRMED + 1, "1"));
        assert!(left.to_string().ends_with(" 19 20 ..."), "{left}");
    }
}
