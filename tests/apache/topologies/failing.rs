//! One of two brokers is shut down, frozen or killed in the middle of steady traffic. All producers have the
//! default budget of 3 s.

use std::{collections::HashMap, thread, time::Duration};

use rocketmq_client::{Duplicates, LateOutcome, Message, Producer, SendOptions};
use rocketmq_tests::apache::{Cluster, Member, connections_to, wait_for};
use rocketmq_transport::{Certainty, RequestDeadline, Stage};
use tokio::{
    runtime::Handle,
    task::{JoinSet, block_in_place},
    time::interval,
};

use crate::support::{
    explain::LoggedProducer,
    setup::{BUDGET, RESTART, pair, started, wait_until_idle},
    traffic::{SendResult, Traffic, compare_with_store},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_shuts_down_fails_no_send_that_another_one_could_take() {
    let mut cluster = pair().lock().await;
    let runs = Runs::start(&cluster, ["shut-down-once", "shut-down-again"]).await;
    let broker = cluster.brokers()[0];
    let outcomes = thread::scope(|scope| {
        scope.spawn(|| cluster.terminate(FAILING).expect("a running process"));
        // The broker closes its connections long before it ends.
        let closed = || match connections_to(broker).len() {
            0 => Ok(()),
            open => Err(format!("{open} are open")),
        };
        wait_for("end of all connections", RESTART, closed).unwrap_or_else(|error| panic!("{error}"));
        block_in_place(|| Handle::current().block_on(runs.end()))
    });
    cluster.restart(FAILING).unwrap_or_else(|error| panic!("{error}"));
    outcomes.check(&cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_broker_fails_no_send_that_another_one_could_take() {
    let mut cluster = pair().lock().await;
    let logged = LoggedProducer::connected(&cluster, "frozen-logged");
    let runs = Runs::start(&cluster, ["frozen-once", "frozen-again"]).await;
    cluster.freeze(FAILING).expect("a running process");
    runs.wait_for_unknown();
    let outcomes = runs.end().await;
    let log = logged.send_last();
    cluster.thaw(FAILING).expect("a frozen process");
    outcomes.check(&cluster);
    log.assert_explained(&["peer-silent", "connection-silent"], "frozen");
    let repeated = outcomes.again.outcomes.values().flatten().find(|receipt| receipt.attempts().len() > 1);
    let repeated = repeated.expect("some sends meet the frozen broker");
    assert!(repeated.elapsed() < repeated.budget(), "{repeated:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_broker_fails_no_send_that_another_one_could_take() {
    let mut cluster = pair().lock().await;
    let logged = LoggedProducer::connected(&cluster, "killed-logged");
    let runs = Runs::start(&cluster, ["killed-once", "killed-again"]).await;
    cluster.kill(FAILING).expect("a running process");
    let log = logged.send_last();
    let outcomes = runs.end().await;
    cluster.restart(FAILING).unwrap_or_else(|error| panic!("{error}"));
    outcomes.check(&cluster);
    log.assert_explained(&["connection-refused", "connection-lost", "no-such-queue"], "killed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_that_fills_the_socket_loses_no_late_response_and_no_written_oneway_message() {
    const TOPIC: &str = "paused-with-full-socket";
    let mut cluster = pair().lock().await;
    cluster.create_topic(TOPIC, 4).expect("running brokers");
    let namesrv = cluster.namesrv().to_string();
    let producer = started(Producer::builder(TOPIC).namesrv(&namesrv)).await;
    // The key keeps all messages at one broker.
    let message =
        |number| Message::new(TOPIC, vec![7; 10_000]).with_flag(number).with_sharding_key("one").unwrap();
    let patient = SendOptions::default().with_deadline(RequestDeadline::after(BUDGET));
    let first = producer.send_with(message(0), patient).await.unwrap();
    let broker = Member::Broker(usize::from(first.attempts()[0].broker() != "broker-a"));

    cluster.freeze(broker).expect("a running process");
    let mut sends = JoinSet::new();
    let mut pace = interval(Duration::from_millis(20));
    for number in 1..=400 {
        pace.tick().await;
        let (producer, message) = (producer.clone(), message(number));
        sends.spawn(async move {
            let is_oneway = number % 2 == 0;
            let result = if is_oneway {
                producer.send_oneway(message).await.map(drop)
            } else {
                producer.send(message).await.map(drop)
            };
            (number, is_oneway, result)
        });
    }
    cluster.thaw(broker).expect("a frozen process");

    let (mut reported, mut unsettled, mut late) = (Vec::new(), Vec::new(), 0);
    for (number, is_oneway, result) in sends.join_all().await {
        match result {
            Ok(()) => reported.push(number),
            Err(_) if is_oneway => {}
            Err(error) if matches!(error.late_outcome(BUDGET).await, LateOutcome::Stored { .. }) => {
                reported.push(number);
                late += 1;
            }
            Err(_) => unsettled.push(number),
        }
    }
    let complete_store = || {
        let store = cluster.dump(TOPIC).map_err(|error| error.to_string())?;
        let stored = Vec::from_iter(store.iter().map(|record| record.flag));
        let lost = Vec::from_iter(reported.iter().filter(|number| !stored.contains(number)));
        if lost.is_empty() { Ok(stored) } else { Err(format!("{lost:?} are lost; {late} were settled late")) }
    };
    let stored =
        wait_for("the written messages", BUDGET, complete_store).unwrap_or_else(|error| panic!("{error}"));
    unsettled.retain(|number| stored.contains(number));
    assert!(late > 0 && unsettled.is_empty(), "{late} were settled late, and {unsettled:?} never");
}

/// Two producers that send at the same time.
struct Runs {
    /// Duplicates are forbidden.
    once: Run,
    /// Duplicates are allowed.
    again: Run,
}

struct Run {
    topic: &'static str,
    producer: Producer,
    traffic: Traffic,
}

impl Runs {
    async fn start(cluster: &Cluster, [once, again]: [&'static str; 2]) -> Self {
        let once = Run::start(cluster, once, Duplicates::Forbid).await;
        let again = Run::start(cluster, again, Duplicates::Allow).await;
        let runs = Self { once, again };
        runs.wait_for_stored();
        runs
    }

    fn wait_for_stored(&self) {
        [&self.once, &self.again].into_iter().for_each(|run| run.traffic.wait_for_stored(SENDS));
    }

    /// Waits for the sends that were in flight when the broker was frozen.
    fn wait_for_unknown(&self) {
        let check = || if self.once.traffic.unknown() > 0 { Ok(()) } else { Err("none".to_owned()) };
        wait_for("a send that ends as Unknown", BUDGET, check).unwrap_or_else(|error| panic!("{error}"));
    }

    async fn end(self) -> FinishedRuns {
        self.wait_for_stored();
        FinishedRuns { once: self.once.end().await, again: self.again.end().await }
    }
}

impl Run {
    async fn start(cluster: &Cluster, topic: &'static str, duplicates: Duplicates) -> Self {
        cluster.create_topic(topic, 4).expect("running brokers");
        let namesrv = cluster.namesrv().to_string();
        let producer = started(Producer::builder(topic).namesrv(&namesrv).duplicates(duplicates)).await;
        let traffic = Traffic::start(&producer, topic);
        Self { topic, producer, traffic }
    }

    async fn end(self) -> FinishedRun {
        FinishedRun { topic: self.topic, producer: self.producer, outcomes: self.traffic.end().await }
    }
}

struct FinishedRuns {
    once: FinishedRun,
    again: FinishedRun,
}

struct FinishedRun {
    topic: &'static str,
    producer: Producer,
    outcomes: HashMap<i32, SendResult>,
}

impl FinishedRuns {
    /// Compares all sends with the store. Without duplicates, a send fails only if its request was written to
    /// the failing broker, and no message is stored twice. With them, no send fails.
    fn check(&self, cluster: &Cluster) {
        for error in self.once.outcomes.values().filter_map(|outcome| outcome.as_ref().err()) {
            let last = error.attempts().last().expect("it was sent");
            let may_be_stored = (last.broker(), last.certainty()) == ("broker-a", Some(Certainty::Unknown));
            let is_written = matches!(last.stage(), Stage::Writing | Stage::AwaitingResponse);
            assert!(may_be_stored && is_written, "{error}");
        }
        assert_eq!(self.once.compare(cluster), 0, "nothing is stored twice");
        for outcome in self.again.outcomes.values() {
            outcome.as_ref().unwrap_or_else(|error| panic!("{error}"));
        }
        self.again.compare(cluster);
    }
}

impl FinishedRun {
    /// Returns the number of additional copies of messages.
    fn compare(&self, cluster: &Cluster) -> usize {
        wait_until_idle(&self.producer);
        let store = cluster.dump(self.topic).unwrap_or_else(|error| panic!("{error}"));
        let compared = compare_with_store(&self.outcomes, &store);
        println!("{}: {} sends, {compared:?}", self.topic, self.outcomes.len());
        compared.repeated
    }
}

/// The broker that fails.
const FAILING: Member = Member::Broker(0);
/// The number of successful sends of each producer before and after the failure.
const SENDS: usize = 1500;
