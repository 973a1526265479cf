//! Asks the other members of a group how they read, and opens or closes the consumer's gates.
//!
//! Each member is asked as soon as it is listed, one at a time. All later questions share one backoff, so
//! their rate does not depend on the size of the group. They go first to the members whose answer is *in
//! doubt*: it is missing, it makes the consumer wait, or it does not show yet whether the member pulls.

use std::{collections::BTreeMap, time::Duration};

use rocketmq_transport::{Excerpt, Peer};
use tokio::time::{Instant, sleep};

use super::{
    gate::{Access, Gate},
    requests,
};
use crate::{
    address::identity::hands_over,
    cluster::requests::optional::is_unanswered,
    consumer::long_poll::{HOLD_INTERVAL, POLL_PAUSES},
    core::{
        ClientCore,
        registration::{member_lists::MemberLists, subscriptions::Subscription},
    },
    protocol::admin::reading::{Conflict, ReadMethod, Reading},
    runtime::{
        futures::{boxed, join_all},
        time::{exponential, until},
    },
};

/// Runs the survey of the group member `id`, which reads the member lists itself. Returns only if none of its
/// `gates` can close.
pub(crate) async fn of_member(client: &ClientCore, id: &str, lists: &MemberLists, gates: Vec<&Gate>) {
    let gates = Vec::from_iter(gates.into_iter().filter(|gate| gate.may_close).map(GateWatch::new));
    let Some(first) = gates.first().map(|watch| watch.gate) else { return };
    let group = &first.monitor.settings.group;
    let survey = Survey {
        client,
        group,
        id,
        lists,
        gates,
        members: BTreeMap::new(),
        repeats: 0,
        asked: Instant::now(),
    };
    boxed(survey.run()).await;
}

/// Runs the survey of a pull or POP consumer. Returns only if its `gate` cannot close.
pub(crate) async fn of_subscription(client: &ClientCore, subscription: &Subscription, gate: &Gate) {
    if gate.may_close {
        let lists = &subscription.members;
        let id = client.registration.client_id();
        tokio::join!(of_member(client, id, lists, vec![gate]), list_while_awaited(client, lists, gate));
    }
}

/// Reads the member lists while a task waits at `gate`. Otherwise the client reads them only for its
/// heartbeats, and after a notification, which it does not get beside members that divide the queues.
async fn list_while_awaited(client: &ClientCore, lists: &MemberLists, gate: &Gate) {
    let settings = &gate.monitor.settings;
    let list = async |server: Peer| {
        lists.record_result(&server, &requests::list(client, &server, &settings.group).await);
    };
    loop {
        gate.awaited.notified().await;
        let mut pauses = POLL_PAUSES;
        while !gate.is_open() {
            if gate.access() == Access::Closed || !lists.is_known() {
                join_all(client.routes.brokers(&settings.topic).into_iter().map(|broker| list(broker.peer)))
                    .await;
            }
            sleep(pauses.next()).await;
        }
    }
}

struct Survey<'a> {
    client: &'a ClientCore,
    group: &'a str,
    /// The id under which this consumer is listed.
    id: &'a str,
    lists: &'a MemberLists,
    gates: Vec<GateWatch<'a>>,
    /// The other members, by id.
    members: BTreeMap<String, OtherMember>,
    /// The number of repeated questions since a new member's answer was last in doubt.
    repeats: u32,
    /// When the last question ended.
    asked: Instant,
}

struct OtherMember {
    /// A server that lists the member.
    server: Peer,
    /// Its last answer. A failed question does not erase it.
    readings: Option<Vec<Reading>>,
    questions: u32,
    /// When the last question ended, or [`SILENCE_PAUSE`] later if it got no response.
    due: Instant,
}

struct GateWatch<'a> {
    gate: &'a Gate,
    /// How long the conflicts that were seen last will outlast their members.
    aftermath: Duration,
    closed_until: Instant,
}

impl Survey<'_> {
    async fn run(mut self) {
        let mut lists = self.lists.changes();
        let mut subscriptions = self.client.registration.subscriptions.changes();
        loop {
            self.update_members();
            let newcomer = self.members.iter().find(|(_, it)| it.questions == 0).map(|(id, _)| id.clone());
            self.decide(newcomer.is_none() && self.lists.is_known());
            let repeat_at = self.asked + self.pause();
            if let Some(id) = newcomer {
                self.ask(&id).await;
                if self.is_in_doubt(&id, &self.members[&id]) {
                    self.repeats = 0;
                }
            } else if Instant::now() >= repeat_at {
                if let Some(id) = self.next_repeat() {
                    self.ask(&id).await;
                }
                self.repeats = self.repeats.saturating_add(1);
                self.asked = Instant::now();
            } else {
                let tick = self.is_waiting().then(|| repeat_at.min(Instant::now() + WAITING_TICK));
                let changed = async {
                    tokio::select! {
                        biased;
                        _ = lists.changed() => {}
                        _ = subscriptions.changed() => {}
                    }
                };
                until(tick.or(Some(repeat_at)), changed).await;
            }
        }
    }

    fn update_members(&mut self) {
        let mut listed = self.lists.members();
        listed.remove(self.id);
        self.members.retain(|id, _| listed.contains_key(id));
        for (id, server) in listed {
            let new =
                OtherMember { server: server.clone(), readings: None, questions: 0, due: Instant::now() };
            self.members.entry(id).or_insert(new).server = server;
        }
    }

    /// Closes each gate that has a conflict. The others open only if `knows_all` members.
    fn decide(&mut self, knows_all: bool) {
        // The client's own pull and POP consumers are listed as one member, and need no question.
        let local = self.client.registration.subscriptions.readings(self.group);
        let remote =
            self.members.iter().flat_map(|(id, it)| it.readings.iter().flatten().map(move |it| (&**id, it)));
        let others = Vec::from_iter(remote.chain(local.iter().map(|reading| (self.id, reading))));
        for watch in &mut self.gates {
            watch.decide(&others, knows_all);
        }
    }

    fn is_waiting(&self) -> bool {
        self.gates.iter().any(|watch| watch.gate.access() == Access::Closed)
    }

    /// The time between two repeated questions.
    fn pause(&self) -> Duration {
        let max = if self.is_waiting() { MAX_WAITING_PAUSE } else { MAX_PAUSE };
        exponential(FIRST_PAUSE, self.repeats.saturating_add(1)).min(max)
    }

    /// The member to ask again.
    fn next_repeat(&self) -> Option<String> {
        let due = self.members.iter().filter(|(id, it)| it.may_change(id) && it.due <= Instant::now());
        let next = if self.pause() == MAX_PAUSE {
            // A client can change its subscriptions without leaving the list, so all get their turn.
            due.min_by_key(|(_, it)| it.due)
        } else {
            due.filter(|(id, it)| self.is_in_doubt(id, it))
                .min_by_key(|(_, it)| (it.questions, it.due.elapsed()))
        };
        next.map(|(id, _)| id.clone())
    }

    fn is_in_doubt(&self, id: &str, member: &OtherMember) -> bool {
        let Some(readings) = &member.readings else { return true };
        let matters = |own: &Reading, other: &Reading| {
            let may_pull = own.method == ReadMethod::Pop
                && matches!(other.method, ReadMethod::AssignedPop | ReadMethod::Unknown);
            own.conflict(other).is_some() || (may_pull && own.shares_queues(other))
        };
        member.may_change(id)
            && self.gates.iter().any(|watch| readings.iter().any(|other| matters(&watch.gate.reading, other)))
    }

    async fn ask(&mut self, id: &str) {
        let Self { client, group, .. } = *self;
        let Some(member) = self.members.get_mut(id) else { return };
        let answer = requests::ask(client, &member.server, group, id).await;
        self.asked = Instant::now();
        member.questions = member.questions.saturating_add(1);
        member.due = self.asked;
        match answer {
            Ok(readings) => {
                self.gates.iter().for_each(|watch| warn_of_incomparable(watch.gate, id, member, &readings));
                member.readings = Some(readings);
            }
            Err(error) => {
                if is_unanswered(&error) {
                    member.due += SILENCE_PAUSE;
                }
                tracing::debug!(group, member = %Excerpt::text(id), %error, "a member cannot be asked");
            }
        }
    }
}

impl OtherMember {
    /// Whether another question may bring news. A `GroupConsumer` gets a new id with each new subscription.
    fn may_change(&self, id: &str) -> bool {
        self.readings.is_none() || !hands_over(id)
    }
}

impl<'a> GateWatch<'a> {
    fn new(gate: &'a Gate) -> Self {
        Self { gate, aftermath: Duration::ZERO, closed_until: Instant::now() }
    }

    /// `others` has the readings of the other consumers, each with the id of its member.
    fn decide(&mut self, others: &[(&str, &Reading)], knows_all: bool) {
        let now = Instant::now();
        // The conflicts of the last decision may have lasted until now.
        self.closed_until = self.closed_until.max(now + self.aftermath);
        let conflicts =
            others.iter().filter_map(|(id, other)| Some((self.gate.reading.conflict(other)?, id, other)));
        let worst = conflicts.max_by_key(|(conflict, ..)| *conflict);
        self.aftermath = match worst {
            Some((Conflict::Filter, ..)) => RECONNECTION,
            // A broker serves a held pull even if its member has left.
            Some((Conflict::Pulls(poll_time), ..)) => poll_time + HOLD_INTERVAL,
            None => Duration::ZERO,
        };
        match worst {
            Some((conflict, id, other)) => self.gate.close(id, other, conflict),
            None if knows_all && now >= self.closed_until => self.gate.open(),
            None => {}
        }
    }
}

/// Warns of each filter in the answer of `member` that differs from the consumer's without proving a
/// conflict.
fn warn_of_incomparable(gate: &Gate, id: &str, member: &OtherMember, answer: &[Reading]) {
    let settings = &gate.monitor.settings;
    let (group, peer) = (&settings.group, &member.server);
    for other in answer.iter().filter(|other| gate.reading.is_incomparable(other)) {
        let [theirs, ours] = [other, &gate.reading].map(|reading| Excerpt::text(&reading.expression));
        let difference =
            format!("its filter of {} is `{theirs}`, that of this member `{ours}`", settings.topic);
        if settings.log.is_due(&format!("{group} {difference}")) {
            tracing::warn!(
                event = "members_inconsistent", %group, %peer, difference, others = %Excerpt::text(id),
                "another member of the group differs from this one, so messages may be skipped or left \
                 unconsumed"
            );
        }
    }
}

/// The pause before the first repeated question. It doubles with each one.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between questions, which keeps them far below a tenth of an idle consumer's requests.
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// The longest pause between questions while the consumer waits.
const MAX_WAITING_PAUSE: Duration = Duration::from_secs(10);
/// How long a member that has not responded is left alone. Brokers drop a frozen member after 120 s.
const SILENCE_PAUSE: Duration = Duration::from_secs(60);
/// How often a waiting consumer decides again.
const WAITING_TICK: Duration = Duration::from_millis(500);
/// How long a member may be missing from the list because it is reconnecting.
const RECONNECTION: Duration = Duration::from_secs(5);
