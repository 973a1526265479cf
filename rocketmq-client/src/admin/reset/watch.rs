//! Tracking which members at one broker own the queues of a reset, and which of them have yet to follow it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    evidence::{Conclusion, Evidence, Sample},
    report::{MemberReset, ResetStatus, UncheckedReason},
    request::QueueReset,
};
use crate::protocol::{
    admin::{group_progress::QueueStats, running_info::RunningInfo},
    json::QueueName,
};

/// What members have said about themselves, by id.
pub(super) type Reports = Vec<(String, Result<RunningInfo, UncheckedReason>)>;

/// What is known of the members at one broker.
pub(super) struct Watch<'a> {
    /// The topic name, including the namespace.
    topic: &'a str,
    queues: Vec<WatchedQueue<'a>>,
    /// By id.
    members: BTreeMap<String, WatchedMember>,
    /// The broker's latest offsets. Empty if the request for them failed.
    pub(super) stats: BTreeMap<QueueName, QueueStats>,
}

struct WatchedQueue<'a> {
    name: QueueName,
    reset: &'a QueueReset,
    /// The highest offset of its owners before the reset, or else the committed one, or -1.
    old: i64,
    is_by_time: bool,
}

impl WatchedQueue<'_> {
    fn evidence(&self, before: Option<Sample>) -> Evidence {
        let evidence = Evidence::new(self.old, self.reset.to, before);
        if self.is_by_time { evidence.by_time() } else { evidence }
    }
}

#[derive(Default)]
struct WatchedMember {
    /// By position in [`Watch::queues`], for the queues that it has owned.
    queues: BTreeMap<usize, Evidence>,
    is_subscribed: bool,
    /// Why it has no current report.
    failure: Option<UncheckedReason>,
}

impl WatchedMember {
    /// After a failure, a member is asked again only if it is known to own a queue.
    fn can_be_asked(&self) -> bool {
        match self.failure {
            None => true,
            Some(UncheckedReason::Failed(_)) => !self.queues.is_empty(),
            Some(_) => false,
        }
    }
}

impl<'a> Watch<'a> {
    pub(super) fn new(topic: &'a str, resets: &'a [QueueReset], is_by_time: bool, before: Reports) -> Self {
        let owned = |info: &RunningInfo, name: &QueueName| Sample::of(info, name).filter(Sample::is_owned);
        let watched = |reset: &'a QueueReset| {
            let broker_name = reset.queue.broker().into();
            let queue_id = reset.queue.id().cast_signed();
            let name = QueueName { broker_name, queue_id, topic: topic.into() };
            let samples = before.iter().filter_map(|(_, report)| owned(report.as_ref().ok()?, &name));
            let highest = samples.map(|sample| sample.offset).filter(|offset| *offset >= 0).max();
            WatchedQueue { name, reset, old: highest.or(reset.from).unwrap_or(-1), is_by_time }
        };
        let queues: Vec<_> = resets.iter().map(watched).collect();
        let member = |report: Result<RunningInfo, _>| {
            let evidence = |(index, queue): (usize, &WatchedQueue<'_>)| {
                let sample = owned(report.as_ref().ok()?, &queue.name)?;
                Some((index, queue.evidence(Some(sample))))
            };
            let queues = queues.iter().enumerate().filter_map(evidence).collect();
            WatchedMember { queues, is_subscribed: false, failure: report.err() }
        };
        let members = before.into_iter().map(|(id, report)| (id, member(report))).collect();
        Self { topic, queues, members, stats: BTreeMap::new() }
    }

    pub(super) fn set_members(&mut self, ids: &[String]) {
        for (id, member) in self.members.iter_mut() {
            if !ids.contains(id) {
                member.failure = Some(UncheckedReason::Left);
            }
        }
        for id in ids {
            let member = self.members.entry(id.clone()).or_default();
            member.failure.take_if(|reason| matches!(reason, UncheckedReason::Left));
        }
    }

    /// The members that have yet to follow. If such a member has released its queue, returns all members,
    /// because any of them may take it over.
    pub(super) fn to_ask(&self) -> Vec<String> {
        let is_moving = |member| self.open(member).any(|evidence| !evidence.is_owned());
        let all = self.members.values().any(is_moving);
        let is_needed =
            |member: &WatchedMember| all || member.queues.is_empty() || self.open(member).next().is_some();
        let members = self.members.iter().filter(|(_, member)| member.can_be_asked() && is_needed(member));
        members.map(|(id, _)| id.clone()).collect()
    }

    pub(super) fn observe(
        &mut self,
        id: &str,
        report: Result<RunningInfo, UncheckedReason>,
        elapsed: Duration,
    ) {
        let Some(member) = self.members.get_mut(id) else { return };
        member.failure = report.as_ref().err().cloned();
        let Ok(info) = report else { return };
        member.is_subscribed = info.subscription_set.iter().any(|it| it.topic == self.topic);
        for (index, queue) in self.queues.iter().enumerate() {
            let sample = Sample::of(&info, &queue.name);
            if sample.is_some_and(|it| it.is_owned()) {
                member.queues.entry(index).or_insert_with(|| queue.evidence(None));
            }
            if let Some(evidence) = member.queues.get_mut(&index) {
                evidence.observe(sample, self.stats.get(&queue.name).copied(), elapsed);
            }
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.members.values().any(|member| member.can_be_asked() && self.open(member).next().is_some())
    }

    /// The resets that a current report shows as missed.
    pub(super) fn missed(&self) -> Vec<QueueReset> {
        let reporting = self.members.values().filter(|member| member.failure.is_none());
        let evidence = reporting.flat_map(|member| &member.queues);
        let indexes = BTreeSet::from_iter(evidence.filter(|(_, it)| it.is_missed()).map(|(index, _)| *index));
        indexes.into_iter().map(|index| self.queues[index].reset.clone()).collect()
    }

    /// The queues in which `member` has yet to follow.
    fn open<'m>(&'m self, member: &'m WatchedMember) -> impl Iterator<Item = &'m Evidence> {
        self.not_handed_over(member).map(|(_, evidence)| evidence).filter(|it| !it.has_followed())
    }

    /// The queues of `member`, except those that it has released and that another member has taken.
    fn not_handed_over<'m>(
        &'m self,
        member: &'m WatchedMember,
    ) -> impl Iterator<Item = (usize, &'m Evidence)> {
        let has_owner =
            |index| self.members.values().any(|it| it.queues.get(index).is_some_and(Evidence::is_owned));
        let queues = member.queues.iter().filter(move |(index, it)| it.is_owned() || !has_owner(*index));
        queues.map(|(index, evidence)| (*index, evidence))
    }

    pub(super) fn into_members(self) -> Vec<MemberReset> {
        self.members.iter().filter_map(|(id, member)| self.conclude(id, member)).collect()
    }

    /// `None` if the reset does not concern the member.
    fn conclude(&self, id: &str, member: &WatchedMember) -> Option<MemberReset> {
        let conclusion = |(index, evidence): (usize, &Evidence)| {
            let queue = &self.queues[index];
            (evidence.conclusion(self.stats.get(&queue.name).copied()), &queue.reset.queue)
        };
        let conclusions: Vec<_> = self.not_handed_over(member).map(conclusion).collect();
        let worst = conclusions.iter().map(|(conclusion, _)| *conclusion).max();
        let status = match (worst, &member.failure) {
            (Some(Conclusion::Followed), _) => ResetStatus::Followed,
            (_, Some(reason)) => ResetStatus::Unchecked(reason.clone()),
            (Some(Conclusion::Inconclusive), None) => ResetStatus::Unchecked(UncheckedReason::Inconclusive),
            (Some(Conclusion::NotFollowed), None) => ResetStatus::NotFollowed,
            // Java members that use POP subscribe, and own nothing.
            (None, None) if member.is_subscribed && self.has_unowned_queue() => {
                ResetStatus::Unchecked(UncheckedReason::NoReport)
            }
            (None, None) => return None,
        };
        let queues = conclusions.into_iter().filter(|(conclusion, _)| Some(*conclusion) == worst);
        Some(MemberReset { id: id.into(), status, queues: queues.map(|(_, queue)| queue.clone()).collect() })
    }

    fn has_unowned_queue(&self) -> bool {
        (0..self.queues.len()).any(|index| self.members.values().all(|it| !it.queues.contains_key(&index)))
    }
}
