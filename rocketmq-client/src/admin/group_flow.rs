//! A consumer group's incoming and outgoing message rates.

use std::{collections::BTreeMap, fmt, time::Duration};

use super::group_description::GroupQueue;

/// A group's incoming and outgoing message rates between two [descriptions](super::Admin::describe_group).
/// `Display` prints one line.
///
/// The rates are derived from offsets. They therefore include messages that a filter excludes, and a failed
/// message counts as consumed once it is in the retry topic. Java members commit every 5 s, so the outgoing
/// rate is unreliable over shorter periods.
///
/// # Examples
///
/// ```no_run
/// # async fn doc(admin: rocketmq_client::Admin) -> Result<(), rocketmq_client::AdminError> {
/// let period = std::time::Duration::from_secs(10);
/// let earlier = admin.describe_group("billing").await?;
/// tokio::time::sleep(period).await;
/// let later = admin.describe_group("billing").await?;
/// println!("{}", rocketmq_client::GroupFlow::between(earlier.queues(), later.subscribed_queues(), period));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupFlow {
    /// The time between the descriptions.
    pub period: Duration,
    /// The number of messages stored during the period.
    pub arrived: u64,
    /// How far the committed offsets advanced during the period. An offset that moved backward counts as
    /// zero.
    pub passed: u64,
    /// The lag at the end of the period.
    pub lag: u64,
}

impl GroupFlow {
    /// The flow in the queues that have a committed offset in both `earlier` and `later`, which are `period`
    /// apart.
    pub fn between<'a>(
        earlier: impl IntoIterator<Item = &'a GroupQueue>,
        later: impl IntoIterator<Item = &'a GroupQueue>,
        period: Duration,
    ) -> Self {
        let earlier = BTreeMap::from_iter(earlier.into_iter().map(|it| (&it.queue, it)));
        let add = |sum: u64, from: i64, to: i64| {
            sum.saturating_add(to.saturating_sub(from).try_into().unwrap_or(0))
        };
        let mut flow = Self { period, ..Self::default() };
        for now in later {
            if let Some(before) = earlier.get(&now.queue)
                && let (Some(from), Some(to)) = (before.committed, now.committed)
            {
                flow.arrived = add(flow.arrived, before.latest, now.latest);
                flow.passed = add(flow.passed, from, to);
                flow.lag = add(flow.lag, to, now.latest);
            }
        }
        flow
    }

    /// Messages stored per second.
    #[must_use]
    pub fn rate_in(&self) -> f64 {
        self.per_second(self.arrived)
    }

    /// Messages consumed per second.
    #[must_use]
    pub fn rate_out(&self) -> f64 {
        self.per_second(self.passed)
    }

    /// The time until the lag reaches zero at these rates. `None` if the lag is not shrinking.
    #[must_use]
    pub fn time_to_catch_up(&self) -> Option<Duration> {
        if self.lag == 0 {
            return Some(Duration::ZERO);
        }
        Duration::try_from_secs_f64(self.lag as f64 / (self.rate_out() - self.rate_in())).ok()
    }

    fn per_second(&self, messages: u64) -> f64 {
        if self.period.is_zero() { 0.0 } else { messages as f64 / self.period.as_secs_f64() }
    }
}

impl fmt::Display for GroupFlow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} in and {:.1} out a second", self.rate_in(), self.rate_out())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::queue::MessageQueue;

    fn queue(id: u32, committed: Option<i64>, latest: i64) -> GroupQueue {
        let queue = MessageQueue::new("orders", "a", id);
        GroupQueue { queue, committed, latest, lag_time: None, owners: Vec::new() }
    }

    #[test]
    fn only_queues_with_two_offsets_count_and_only_a_shrinking_lag_has_an_end() {
        let earlier = [queue(0, Some(0), 100), queue(1, None, 0)];
        for (committed, seconds) in
            [(Some(60), Some(15)), (Some(120), Some(0)), (Some(20), None), (Some(0), None)]
        {
            let later = [queue(0, committed, 120), queue(1, Some(500), 900), queue(2, Some(7), 9)];
            let flow = GroupFlow::between(&earlier, &later, Duration::from_secs(10));
            assert_eq!((flow.arrived, flow.time_to_catch_up()), (20, seconds.map(Duration::from_secs)));
        }
    }
}
