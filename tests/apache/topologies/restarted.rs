//! The only broker is killed while messages are sent, and restarted with its store.

use std::collections::HashMap;

use rocketmq_client::{Duplicates, Producer, ProducerBuilder};
use rocketmq_tests::apache::{BrokerSpec, Cluster, Member};

use crate::support::{
    setup::{RESTART, cluster_of, producer, started, wait_until_idle},
    traffic::{ComparedSends, SendResult, Traffic, compare_with_store, resolve},
};

/// The same kill for three producers: one makes a single attempt, one may retry, and one retries until its
/// deadline.
#[tokio::test(flavor = "multi_thread")]
async fn the_results_of_all_sends_during_a_kill_of_the_only_broker_agree_with_its_store() {
    let mut cluster = cluster_of(BrokerSpec::new("broker-a"));
    for topic in ["once", "thrice", "patient"] {
        cluster.create_topic(topic, 4).expect("a running broker");
    }
    let settings = || producer(cluster.namesrv());
    let once = Run::start("once", settings().attempts(1)).await;
    // Its retries wait for the broker, however long the restart takes.
    let thrice = settings().attempts(3).duplicates(Duplicates::Allow).timeout(RESTART);
    let thrice = Run::start("thrice", thrice).await;
    let patient = Run::start("patient", settings().attempts(16).timeout(RESTART)).await;
    let runs = [&once, &thrice, &patient];
    for _ in 0..KILLS {
        runs.iter().for_each(|run| run.traffic.wait_for_stored(SENDS));
        cluster.kill(Member::Broker(0)).expect("a running process");
        cluster.restart(Member::Broker(0)).unwrap_or_else(|error| panic!("{error}"));
        // If all requests in flight were still on our side of the sockets, the kill left no `Unknown`, and
        // another one is needed.
        if once.traffic.unknown() > 0 {
            break;
        }
    }
    runs.iter().for_each(|run| run.traffic.wait_for_stored(SENDS));
    let (once, thrice, patient) = (once.end().await, thrice.end().await, patient.end().await);

    let (_, compared) = once.compare_with_store(&cluster).await;
    assert!(compared.unknown_stored + compared.unknown_lost > 0, "{compared:?}");
    assert!(compared.not_sent > 0, "{compared:?}");
    assert_eq!(compared.repeated, 0, "{compared:?}");

    let (outcomes, compared) = thrice.compare_with_store(&cluster).await;
    assert!(outcomes.values().flatten().any(|receipt| receipt.attempts().len() > 1), "{compared:?}");

    let (outcomes, compared) = patient.compare_with_store(&cluster).await;
    outcomes.values().for_each(|outcome| assert!(outcome.is_ok(), "{outcome:?}"));
    assert_eq!(compared.stored, outcomes.len());
}

/// A producer that sends to a topic of its own.
struct Run {
    topic: &'static str,
    producer: Producer,
    traffic: Traffic,
}

impl Run {
    async fn start(topic: &'static str, settings: ProducerBuilder) -> Self {
        let producer = started(settings).await;
        let traffic = Traffic::start(&producer, topic);
        Self { topic, producer, traffic }
    }

    async fn end(self) -> FinishedRun {
        let outcomes = self.traffic.end().await;
        wait_until_idle(&self.producer);
        FinishedRun { topic: self.topic, producer: self.producer, outcomes }
    }
}

struct FinishedRun {
    topic: &'static str,
    producer: Producer,
    outcomes: HashMap<i32, SendResult>,
}

impl FinishedRun {
    /// Compares the result of each send with the store, and `resolve_unknown` with both.
    async fn compare_with_store(self, cluster: &Cluster) -> (HashMap<i32, SendResult>, ComparedSends) {
        let store = cluster.dump(self.topic).unwrap_or_else(|error| panic!("{error}"));
        let compared = compare_with_store(&self.outcomes, &store);
        resolve(&self.producer, &self.outcomes, &store).await;
        wait_until_idle(&self.producer);
        (self.outcomes, compared)
    }
}

/// The maximum number of kills.
const KILLS: usize = 5;
/// The number of successful sends of each producer before a kill and after the restart.
const SENDS: usize = 1500;
