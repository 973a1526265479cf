//! The members, owners and offsets of a consumer group.
//!
//! A group that rebalances or catches up looks broken for a moment. So a symptom is a finding only if a second look has it too.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rocketmq_transport::{Code, RequestDeadline};
use tokio::time::sleep;

use super::{
    access,
    broker::AnnouncedServer,
    check::{Check, Checklist, listed},
    probe::{DoctorOptions, Probe},
};
use crate::{
    address::identity::{hands_over, takes_a_share},
    admin::{Admin, AdminError, GroupAtBroker, GroupDescription, GroupQueue, MemberReport},
    error::operation::OperationError,
    message::queue::{MessageQueue, RETRY_PREFIX},
    protocol::heartbeat::filter_meaning,
};

pub(super) async fn check(probe: &Probe, name: &str, servers: &[AnnouncedServer]) -> Vec<Check> {
    let mut list = Checklist::new(format_args!("group {name}"));
    if servers.iter().all(|server| server.is_proxy) {
        list.skipped("group", "these checks need a name server that knows the brokers, and no proxy");
        return list.checks;
    }
    match watch(probe, name).await {
        Ok((group, symptoms)) => {
            report(&mut list, &Look { group: &group, options: &probe.options }, &symptoms)
        }
        Err(AdminError::GroupNotFound(_)) => {
            list.note("group", "no broker has the group: it is new, or misspelled")
        }
        Err(error) => unreadable(&mut list, &error),
    }
    list.checks
}

/// The last description, and the symptoms that have lasted.
async fn watch(probe: &Probe, name: &str) -> Result<(GroupDescription, Symptoms), AdminError> {
    let options = &probe.options;
    let admin = Admin::new(Arc::clone(&probe.client)).timeout(options.timeout);
    let group = admin.describe_group(name).await?;
    let first =
        &Look { group: &group, options }.symptoms() | &retry_queues(&admin, name, &group, options).await;
    if first.is_empty() {
        return Ok((group, first));
    }
    sleep(options.watch).await;
    let group = admin.describe_group(name).await?;
    let second =
        &Look { group: &group, options }.symptoms() | &retry_queues(&admin, name, &group, options).await;
    Ok((group, &first & &second))
}

/// The brokers that discard the messages that are sent back, or store them in queues that the retry topic lacks.
async fn retry_queues(
    admin: &Admin,
    name: &str,
    group: &GroupDescription,
    options: &DoctorOptions,
) -> Symptoms {
    let look = Look { group, options };
    if look.is_broadcast() {
        return Symptoms::new();
    }
    // The name servers have checks of their own.
    let topic = admin.retry_topic(name, RequestDeadline::after(options.timeout)).await.unwrap_or_default();
    let case = |(broker, found): (&str, &GroupAtBroker)| {
        let configured = found.options?.retry_queues;
        match topic.iter().find(|topic| topic.name == broker).map(|topic| topic.read_queues) {
            _ if configured == 0 => Some(format!("{broker} (retryQueueNums=0)")),
            Some(queues) if queues < configured => {
                Some(format!("{broker} (retryQueueNums={configured}, the topic has {queues})"))
            }
            Some(_) | None => None,
        }
    };
    look.brokers().filter_map(case).map(|case| (RETRY_QUEUES, case)).collect()
}

fn report(list: &mut Checklist, look: &Look<'_>, symptoms: &Symptoms) {
    let group = look.group;
    group
        .brokers
        .iter()
        .filter_map(|broker| broker.result.as_ref().err())
        .for_each(|error| unreadable(list, error));
    if look.brokers().next().is_none() {
        return;
    }
    let lag = look.queues().filter_map(GroupQueue::lag).fold(0, i64::saturating_add);
    list.ok(
        "group",
        format_args!("members: {}, queues: {}, lag: {lag}", group.members.len(), look.queues().count()),
    );
    let add_findings = |list: &mut Checklist, step| {
        let of_step: Vec<_> = symptoms.iter().filter(|(problem, _)| problem.step == step).collect();
        for cases in of_step.chunk_by(|one, next| one.0 == next.0) {
            let Problem { name, summary, remedy, .. } = cases[0].0;
            let cases = listed(cases.iter().map(|(_, case)| case));
            list.finding(step, name, format_args!("{summary}: {cases}"), remedy);
        }
    };
    add_findings(list, "members");
    if group.members.is_empty() {
        return list.note("members", "none is connected");
    }
    if look.reports().count() < group.members.len() {
        let silent = group.members.iter().filter(|member| member.report.is_err()).map(|member| &member.id);
        list.skipped("members", format_args!("these do not report their state: {}", listed(silent)));
    }
    list.otherwise_ok("members", "they agree");
    if look.is_broadcast() {
        return list
            .skipped("offsets", "in a broadcast, each member reads all queues and keeps its own offsets");
    }
    add_findings(list, "owners");
    let unknown = &look.topics() - &look.divided_topics();
    if unknown.iter().any(|topic| !topic.starts_with(RETRY_PREFIX)) {
        let reason = "unknown with POP, static topics, or members that do not report";
        list.skipped("owners", format_args!("{reason}: {}", listed(unknown)));
    }
    list.otherwise_ok("owners", "no queue stays without an owner, or with several");
    add_findings(list, "offsets");
    list.otherwise_ok("offsets", "none is stuck");
}

fn unreadable(list: &mut Checklist, error: &AdminError) {
    let is_withheld = |error: &OperationError| {
        access::refusal(error).is_some()
            || matches!(error, OperationError::Answer { code: Code::REQUEST_CODE_NOT_SUPPORTED, .. })
    };
    match error {
        AdminError::Broker(failure) if is_withheld(failure.error()) => list.skipped("group", error),
        _ => list.finding(
            "group",
            "request-failed",
            error,
            "Check all brokers: run `rmq doctor` without --topic.",
        ),
    }
}

/// Problems with their cases. The text of a case changes when the group makes progress.
type Symptoms = BTreeSet<(Problem, String)>;

/// The group at one moment.
struct Look<'a> {
    group: &'a GroupDescription,
    options: &'a DoctorOptions,
}

impl Look<'_> {
    fn symptoms(&self) -> Symptoms {
        let mut found: Symptoms = self.disagreements().map(|case| (DISAGREE, case)).collect();
        let subscribed = self.subscribed();
        if let Some(topic) = &self.options.topic
            && !subscribed.is_empty()
            && !subscribed.contains(topic.as_str())
        {
            found.insert((NOT_SUBSCRIBED, listed(&subscribed)));
        }
        for (name, broker) in self.brokers() {
            if broker.options.as_ref().is_some_and(|options| !options.is_enabled) {
                found.insert((DISABLED, name.to_owned()));
            }
        }
        if self.is_broadcast() {
            return found;
        }
        let divided = self.divided_topics();
        for progress in self.queues() {
            let GroupQueue { queue, owners, committed, lag_time, .. } = progress;
            let is_behind = progress.lag() > Some(0);
            // Members look for a new retry topic only now and then.
            let needs_owner = is_behind || !queue.topic().starts_with(RETRY_PREFIX);
            if owners.len() > 1 {
                found.insert((SHARED, format!("{queue} ({})", listed(owners))));
            } else if owners.is_empty() && needs_owner && divided.contains(queue.topic()) {
                found.insert((UNOWNED, queue.to_string()));
            }
            let Some(offset) = committed.filter(|_| is_behind) else { continue };
            if self.group.members.is_empty() {
                found.insert((NO_MEMBERS, format!("{queue} at offset {offset}")));
            } else if lag_time.is_none_or(|age| age >= self.options.stuck_after) {
                let owner = owners.first().map(|owner| format!(" ({owner})")).unwrap_or_default();
                found.insert((STUCK, format!("{queue} at offset {offset}{owner}")));
            }
        }
        found
    }

    fn disagreements(&self) -> impl Iterator<Item = String> {
        let aspects: [fn(&MemberReport) -> Option<String>; 4] = [
            |report| Some(subscriptions(report)),
            |report| report.message_model.clone(),
            |report| report.consume_type.clone(),
            |report| report.is_ordered.map(|is_ordered| format!("ordered={is_ordered}")),
        ];
        aspects.into_iter().flat_map(|aspect| {
            let mut members = BTreeMap::<_, Vec<_>>::new();
            for (value, id) in self.reports().filter_map(|(id, report)| Some((aspect(report)?, id))) {
                members.entry(value).or_default().push(id);
            }
            if members.len() == 1 {
                members.clear();
            }
            members.into_iter().map(|(value, ids)| format!("{value} ({})", listed(ids)))
        })
    }

    /// The topics of which each queue must have a known owner. Java's members own none while brokers tell them to use POP, and the
    /// queues of static topics have other names at the members.
    fn divided_topics(&self) -> BTreeSet<&str> {
        if self.group.members.iter().any(|member| takes_a_share(&member.id) && member.report.is_err()) {
            return BTreeSet::new();
        }
        let ours =
            self.reports().filter(|(id, _)| hands_over(id)).flat_map(|(_, report)| &report.subscriptions);
        let ours: BTreeSet<_> = ours.map(|subscription| subscription.topic.as_str()).collect();
        let claimed =
            self.reports().flat_map(|(_, report)| &report.queues).map(MessageQueue::topic).collect();
        let owned = self.group.queues().filter(|it| !it.owners.is_empty()).map(|it| it.queue.topic());
        owned.chain(&ours - &claimed).collect()
    }

    /// The queues to check. Offsets of topics that the members have given up stay at the brokers, and are left out.
    fn queues(&self) -> impl Iterator<Item = &GroupQueue> {
        let (subscribed, only) = (self.subscribed(), self.options.topic.as_deref());
        self.group.queues().filter(move |progress| {
            let topic = progress.queue.topic();
            (subscribed.is_empty() || subscribed.contains(topic))
                && (only.is_none_or(|only| only == topic) || topic.starts_with(RETRY_PREFIX))
        })
    }

    fn topics(&self) -> BTreeSet<&str> {
        self.queues().map(|progress| progress.queue.topic()).collect()
    }

    fn subscribed(&self) -> BTreeSet<&str> {
        let of_brokers = self.brokers().flat_map(|(_, broker)| &broker.subscriptions);
        let of_members = self.reports().flat_map(|(_, report)| &report.subscriptions);
        of_brokers.chain(of_members).map(|subscription| subscription.topic.as_str()).collect()
    }

    fn is_broadcast(&self) -> bool {
        self.brokers().any(|(_, broker)| broker.message_model.as_deref() == Some("BROADCASTING"))
    }

    fn brokers(&self) -> impl Iterator<Item = (&str, &GroupAtBroker)> {
        self.group
            .brokers
            .iter()
            .filter_map(|outcome| Some((&*outcome.broker, outcome.result.as_ref().ok()?)))
    }

    fn reports(&self) -> impl Iterator<Item = (&str, &MemberReport)> {
        self.group
            .members
            .iter()
            .filter_map(|member| Some((member.id.as_str(), member.report.as_ref().ok()?)))
    }
}

/// The same text for subscriptions that mean the same.
fn subscriptions(report: &MemberReport) -> String {
    let own = report.subscriptions.iter().filter(|it| !it.topic.starts_with(RETRY_PREFIX));
    let texts = own.map(|it| match filter_meaning(&it.expression_type, &it.expression) {
        (_, terms) if terms.is_empty() => format!("all of {}", it.topic),
        (language, terms) => format!("{language} `{}` of {}", Vec::from_iter(terms).join(" || "), it.topic),
    });
    texts.collect::<Vec<_>>().join(" and ")
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Problem {
    step: &'static str,
    name: &'static str,
    summary: &'static str,
    remedy: &'static str,
}

const DISAGREE: Problem = Problem {
    step: "members",
    name: "members-disagree",
    summary: "messages may be skipped or wait, because the members differ",
    remedy: "Give all members the same topics, filters and mode, or give each application its own group.",
};
const NOT_SUBSCRIBED: Problem = Problem {
    step: "members",
    name: "not-subscribed",
    summary: "the members subscribe only to other topics",
    remedy: "Check the topic, the group and the namespace in the settings of the consumers.",
};
const DISABLED: Problem = Problem {
    step: "members",
    name: "group-disabled",
    summary: "the group gets no messages from these brokers",
    remedy: "Enable it again (consumeEnable) with `rmq group create --update`.",
};
const RETRY_QUEUES: Problem = Problem {
    step: "members",
    name: "retry-queues",
    summary: "messages that Java's consumers send back to these brokers may never come again",
    remedy: "Run `rmq group create --update --retry-queues N` with the group's other settings. N is its retryQueueNums, or 1 in place of 0. \
             That enlarges the retry topic, and the retries that wait in its new queues are delivered.",
};
const NO_MEMBERS: Problem = Problem {
    step: "members",
    name: "no-members",
    summary: "messages wait, and nobody consumes them",
    remedy: "Start the consumers. If they run, check their group, namespace and name servers.",
};
const UNOWNED: Problem = Problem {
    step: "owners",
    name: "unowned-queues",
    summary: "no member reads these queues",
    remedy: DIVIDE,
};
const SHARED: Problem = Problem {
    step: "owners",
    name: "shared-queues",
    summary: "several members read these queues",
    remedy: DIVIDE,
};
const STUCK: Problem = Problem {
    step: "offsets",
    name: "stuck-offsets",
    summary: "messages wait, and these offsets do not move",
    remedy: "Look for a handler that hangs, fails again and again, or does not ack. `rmq message get` prints the message at the \
             offset, and `rmq group reset` skips it.",
};
const DIVIDE: &str = "All members need the same topics, the same allocation strategy, and client ids of their own. \
                      `rmq group describe` lists them.";
