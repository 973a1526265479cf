//! Resetting the offsets of a consumer group, and watching its members until they have followed.
//!
//! A broker reports a reset in a single pull response, which may never be read. The reset is therefore
//! reissued for each queue whose owner missed it.

use std::time::Duration;

use rocketmq_transport::RequestDeadline;
use tokio::time::{Instant, sleep};

use super::{
    report::{CheckedReset, UncheckedReason},
    request::{Reset, ResetPoint},
    watch::{Reports, Watch},
};
use crate::{
    address::identity::takes_a_share,
    admin::{
        brokers::BrokerSelection,
        error::AdminError,
        handle::Admin,
        outcome::{BrokerCaller, BrokerOutcome},
    },
    protocol::admin::{group_progress::GetConsumeStats, running_info::GetRunningInfo},
    runtime::futures::join_all,
};

/// The options of [`Admin::reset_and_check`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ResetCheckOptions {
    /// The brokers at which the offsets are reset. Default: all.
    pub brokers: BrokerSelection,
    /// How long to wait for members to apply the reset. Default 60 s. An idle Java member needs about 20 s,
    /// plus up to 10 s per broker before 5.2. Zero skips the check.
    pub wait: Duration,
}

impl Default for ResetCheckOptions {
    fn default() -> Self {
        Self { brokers: BrokerSelection::All, wait: Duration::from_secs(60) }
    }
}

impl Admin {
    /// Like [`reset_offsets`](Self::reset_offsets), but also waits until the running members have followed
    /// the reset, that is, resumed at the new offsets.
    ///
    /// Members are asked for their offsets before the reset, and then five times a second until they have
    /// followed or [`wait`](ResetCheckOptions::wait) expires. The timeout applies to the reset, and to each
    /// of these requests. Members that cannot be queried are [`Unchecked`](crate::ResetStatus::Unchecked),
    /// and are not waited for. Consumers that are not registered are not seen.
    ///
    /// Every 5 s, the reset is reissued for queues whose owners report that they missed it. Only members that
    /// use this crate report that. On a broker before 5.2, reissuing can also cause redeliveries in the other
    /// queues.
    ///
    /// # Errors
    ///
    /// As for [`reset_offsets`](Self::reset_offsets). A member that has not followed is not an error: see
    /// [`CheckedReset::not_followed`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, some or all of the queues may be reset.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use rocketmq_client::{Admin, AdminError, ResetCheckOptions, ResetPoint};
    /// # async fn doc(admin: Admin) -> Result<(), AdminError> {
    /// let options = ResetCheckOptions::default();
    /// for outcome in admin.reset_and_check("billing", "orders", ResetPoint::Earliest, &options).await? {
    ///     for member in outcome.result?.not_followed() {
    ///         println!("{} has not followed at {}", member.id, outcome.broker);
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn reset_and_check(
        &self,
        group: &str,
        topic: &str,
        to: ResetPoint,
        options: &ResetCheckOptions,
    ) -> Result<Vec<BrokerOutcome<CheckedReset>>, AdminError> {
        let reset = &Reset::new(self, group, topic, to)?;
        let deadline = RequestDeadline::after(self.timeout);
        let targets = self.reset_targets(topic, to, &options.brokers, deadline).await?;
        let check = |broker| Check { reset, broker, wait: options.wait }.run();
        Ok(self.fan_out(targets, deadline, check).await)
    }
}

/// The requests of a reset and its check at one broker.
struct Check<'a> {
    reset: &'a Reset,
    broker: BrokerCaller,
    wait: Duration,
}

impl Check<'_> {
    async fn run(self) -> Result<CheckedReset, AdminError> {
        let before = self.ask(self.member_ids().await?).await;
        let began = Instant::now();
        let queues = self.reset.run(&self.caller()).await?;
        let mut watch =
            Watch::new(&self.reset.topic, &queues, matches!(self.reset.to, ResetPoint::Time(_)), before);
        let waiting = Instant::now();
        let mut next_repeat = waiting + REPEAT_INTERVAL;
        while !self.wait.is_zero() {
            self.look(&mut watch, began).await;
            if !watch.is_waiting() || waiting.elapsed() >= self.wait {
                break;
            }
            if Instant::now() >= next_repeat {
                if let Err(error) = self.reset.move_each(&self.caller(), &watch.missed()).await {
                    // The first reset remains in effect, and the result lists the members that have not
                    // followed it.
                    tracing::warn!(
                        event = "reset_resend_failed", group = self.reset.group, topic = self.reset.topic,
                        %error,
                        "an offset reset could not be resent to a member that missed it"
                    );
                }
                next_repeat = Instant::now() + REPEAT_INTERVAL;
            }
            sleep(INTERVAL).await;
        }
        let members = watch.into_members();
        Ok(CheckedReset { queues, members })
    }

    /// Polls the members once. If the broker fails, the earlier observations are kept.
    async fn look(&self, watch: &mut Watch<'_>, began: Instant) {
        if let Ok(ids) = self.member_ids().await {
            watch.set_members(&ids);
        }
        let reports = self.ask(watch.to_ask()).await;
        if reports.is_empty() {
            return;
        }
        let elapsed = began.elapsed();
        let request = GetConsumeStats { group: &self.reset.group, topic: Some(&self.reset.topic) };
        let stats = self.caller().read("list of offsets", &request).await;
        watch.stats = stats.map(|stats| stats.offset_table.0).unwrap_or_default();
        for (id, report) in reports {
            watch.observe(&id, report, elapsed);
        }
    }

    async fn member_ids(&self) -> Result<Vec<String>, AdminError> {
        self.reset.member_ids(&self.caller()).await
    }

    async fn ask(&self, ids: Vec<String>) -> Reports {
        let broker = &self.caller();
        let ask = |id: String| async move {
            let report = if self.wait.is_zero() {
                Err(UncheckedReason::NotAsked)
            } else if takes_a_share(&id) {
                let request = GetRunningInfo { group: &self.reset.group, client_id: &id };
                broker.read("state of a member", &request).await.map_err(UncheckedReason::Failed)
            } else {
                Err(UncheckedReason::NoReport)
            };
            (id, report)
        };
        join_all(ids.into_iter().map(ask)).await
    }

    /// The broker with a new deadline, so that a silent member does not use up the time of later requests.
    fn caller(&self) -> BrokerCaller {
        let BrokerCaller { admin, name, peer, queues, is_static, .. } = &self.broker;
        let mut caller = BrokerCaller::new(admin, name, peer.clone(), RequestDeadline::after(admin.timeout));
        (caller.queues, caller.is_static) = (*queues, *is_static);
        caller
    }
}

/// How often a missed reset is reissued. A member notices a pending reset at its next commit, which by
/// default happens within this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How often members are polled. Shorter than the 500 ms for which a 5.x Java member stays at the new offset
/// before it pulls.
const INTERVAL: Duration = Duration::from_millis(200);
