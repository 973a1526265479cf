//! Guarantees of a call for offsets, for any behaviour of the brokers.

use std::{
    collections::HashSet,
    num::NonZeroUsize,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use proptest::{prelude::*, test_runner::TestCaseError};
use rocketmq_client::{Client, MessageQueue, OffsetResults};
use rocketmq_transport::Command;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::support::{
    network::{ChangingReply, MS, Network, Reply, Scripted, answer},
    sweep,
};

/// The brokers of the topic. The last one does not exist.
const BROKERS: [&str; 4] = ["a", "b", "c", "missing"];
/// The queues of the topic at each broker.
const QUEUES: u32 = 64;

/// The behaviour of a broker.
#[derive(Clone, Debug)]
struct Broker {
    /// The delay of most responses.
    delay: Duration,
    /// The replies to the reads of some queues.
    exceptions: Vec<(u32, Reply)>,
    event: Event,
}

/// What happens to a broker while the calls are in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Nothing,
    /// It refuses connections for this time.
    Refuses(Duration),
    /// It completes no dial for this time.
    Blackhole(Duration),
    /// It freezes. The values are the start time and the duration.
    Freezes(Duration, Duration),
    /// It ends all connections after this time.
    Cuts(Duration),
    /// It moves to another address after this time.
    Moves(Duration),
}

/// One call, from its start.
#[derive(Clone, Debug)]
struct Call {
    start: Duration,
    limit: Duration,
    concurrency: NonZeroUsize,
    /// When the caller drops the future, after the start.
    leaves: Option<Duration>,
    queues: Vec<(usize, u32)>,
}

fn time(range: std::ops::Range<u64>) -> impl Strategy<Value = Duration> + Clone {
    range.prop_map(Duration::from_millis)
}

fn broker() -> impl Strategy<Value = Broker> {
    let exception = prop_oneof![
        4 => Just(Reply::Silence),
        3 => time(0..8_000).prop_map(|delay| Reply::Offset(delay, 0)),
        1 => Just(answer(2, "busy")),
        1 => Just(answer(1, "went wrong")),
    ];
    let event = prop_oneof![
        5 => Just(Event::Nothing),
        1 => time(1..4_000).prop_map(Event::Refuses),
        1 => time(1..4_000).prop_map(Event::Blackhole),
        1 => (time(0..3_000), time(1..4_000)).prop_map(|(after, until)| Event::Freezes(after, until)),
        1 => time(0..3_000).prop_map(Event::Cuts),
        1 => time(0..3_000).prop_map(Event::Moves),
    ];
    (time(0..6), prop::collection::vec((0..QUEUES, exception), 0..10), event)
        .prop_map(|(delay, exceptions, event)| Broker { delay, exceptions, event })
}

fn call() -> impl Strategy<Value = Call> {
    let queue = (prop_oneof![30 => 0..3usize, 1 => Just(3)], 0..QUEUES + 2);
    let concurrency = (1..12usize).prop_map(|count| NonZeroUsize::new(count).expect("at least 1"));
    let leaves = prop::option::weighted(0.2, time(0..3_000));
    (time(0..2_000), time(1..6_000), concurrency, leaves, prop::collection::vec(queue, 0..300)).prop_map(
        |(start, limit, concurrency, leaves, queues)| Call { start, limit, concurrency, leaves, queues },
    )
}

/// The brokers of a test, which can be repaired.
#[derive(Clone)]
struct Cluster {
    network: Network,
    brokers: Arc<[Broker; 3]>,
    addresses: Arc<Mutex<[&'static str; 3]>>,
    route: ChangingReply,
    peers: Arc<Mutex<Vec<Scripted>>>,
    is_repaired: Arc<AtomicBool>,
}

impl Cluster {
    fn new(brokers: [Broker; 3]) -> Self {
        let (network, addresses) = (Network::default(), ["a:1", "b:1", "c:1"]);
        let (_, route) = network.changing_name_server(route(addresses));
        let addresses = Arc::new(Mutex::new(addresses));
        let brokers = Arc::new(brokers);
        let (peers, is_repaired) = Default::default();
        Self { network, brokers, addresses, route, peers, is_repaired }
    }

    /// Starts the broker with this index at its address.
    fn start(&self, index: usize) -> Scripted {
        let Broker { delay, exceptions, .. } = self.brokers[index].clone();
        let is_repaired = Arc::clone(&self.is_repaired);
        let script = move |request: &Command, _| {
            let id = request.require("queueId").expect("a queue");
            let exception = exceptions.iter().find(|(exception, _)| *exception == id);
            match exception {
                _ if is_repaired.load(Ordering::Relaxed) => Reply::Offset(100 * MS, offset(index, id)),
                Some((_, Reply::Offset(delay, _))) => Reply::Offset(*delay, offset(index, id)),
                Some((_, reply)) => *reply,
                None => Reply::Offset(delay, offset(index, id)),
            }
        };
        let address = self.addresses.lock().expect("no panic")[index];
        let peer = self.network.peer(address, script);
        self.peers.lock().expect("no panic").push(peer.clone());
        peer
    }

    /// Runs the broker with this index through its event.
    async fn run(self, index: usize) {
        let address = BROKERS[index].to_owned() + ":1";
        match self.brokers[index].event {
            Event::Nothing => _ = self.start(index),
            Event::Refuses(until) => {
                sleep(until).await;
                self.start(index);
            }
            Event::Blackhole(until) => {
                self.network.blackhole(&address);
                sleep(until).await;
                self.start(index);
            }
            Event::Freezes(after, until) => {
                let peer = self.start(index);
                sleep(after).await;
                peer.freeze();
                sleep(until).await;
                peer.thaw();
            }
            Event::Cuts(after) => {
                let peer = self.start(index);
                sleep(after).await;
                peer.cut();
            }
            Event::Moves(after) => {
                let old = self.start(index);
                sleep(after).await;
                self.network.remove(&address);
                old.cut();
                let addresses = {
                    let mut addresses = self.addresses.lock().expect("no panic");
                    addresses[index] = ["moved-a:1", "moved-b:1", "moved-c:1"][index];
                    *addresses
                };
                self.start(index);
                self.route.set(route(addresses));
            }
        }
    }

    /// Returns how many of the queues that `calls` read on a broker do not respond within `limit`, and the
    /// total time of its other reads if run sequentially.
    fn load(&self, index: usize, calls: &[Call], limit: Duration) -> (usize, Duration) {
        let (mut stalled, mut busy) = (HashSet::new(), Duration::ZERO);
        for call in calls {
            let ids: HashSet<_> =
                call.queues.iter().filter(|(broker, _)| *broker == index).map(|(_, id)| *id).collect();
            for id in ids {
                match self.delay(index, id).filter(|delay| *delay < limit) {
                    Some(delay) => busy += delay + MS,
                    None => _ = stalled.insert(id),
                }
            }
        }
        (stalled.len(), busy)
    }

    /// The delay of the offset of a queue. `None` if the broker never returns it.
    fn delay(&self, index: usize, id: u32) -> Option<Duration> {
        let Broker { delay, exceptions, .. } = &self.brokers[index];
        match exceptions.iter().find(|(exception, _)| *exception == id) {
            Some((_, Reply::Offset(delay, _))) => Some(*delay),
            Some(_) => None,
            None => Some(*delay),
        }
    }

    /// Checks the results of `call`, which was made concurrently with the other `calls`.
    fn check(
        &self,
        call: &Call,
        calls: &[Call],
        max_reads: usize,
        results: OffsetResults<i64>,
    ) -> Result<(), TestCaseError> {
        let is_required = [0, 1, 2].map(|index| {
            let (stalled, busy) = self.load(index, calls, call.limit);
            let is_in_time = busy + (stalled as u32 + 1) * 250 * MS < call.limit;
            self.brokers[index].event == Event::Nothing && stalled < max_reads && is_in_time
        });
        prop_assert_eq!(results.len(), call.queues.len());
        for ((index, id), (queue, result)) in call.queues.iter().zip(results) {
            prop_assert_eq!(&queue, &message_queue(*index, *id));
            let exists = *index < 3 && *id < QUEUES;
            match result {
                Ok(found) => prop_assert!(exists && found == offset(*index, *id), "{queue}: {found}"),
                Err(error) => {
                    let responds = exists && self.delay(*index, *id).is_some_and(|delay| delay < call.limit);
                    prop_assert!(!(responds && is_required[*index]), "{queue}: {error}");
                }
            }
        }
        Ok(())
    }

    /// Repairs all brokers, and checks that the client has no reads left.
    async fn check_idle(&self, client: &Client, max_reads: usize) -> Result<(), TestCaseError> {
        self.is_repaired.store(true, Ordering::Relaxed);
        let concurrency = NonZeroUsize::new(max_reads).expect("at least 1");
        let offsets = client.offsets().concurrency(concurrency).timeout(10_000 * MS);
        let queues =
            || (0..3).flat_map(|index| (0..max_reads as u32).map(move |id| message_queue(index, id)));
        for connects in [true, false] {
            let start = Instant::now();
            let results = offsets.latest(queues()).await.into_complete();
            prop_assert!(results.is_ok(), "{results:?}");
            prop_assert!(
                connects || start.elapsed() <= 101 * MS,
                "some permits are held: {:?}",
                start.elapsed()
            );
        }
        prop_assert_eq!(client.usage().client, Default::default());
        // Requests without a response are remembered for a minute.
        sleep(60_000 * MS).await;
        prop_assert!(client.usage().is_idle(), "{:?}", client.usage());
        Ok(())
    }
}

proptest! {
    #![proptest_config(sweep::random_cases(128))]

    #[test]
    fn calls_end_at_their_deadline_with_each_offset_that_was_available_and_respect_the_limit(
        brokers in [broker(), broker(), broker()],
        calls in prop::collection::vec(call(), 1..5),
        max_reads in 1..12usize,
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let cluster = Cluster::new(brokers);
            let client = Client::builder().namesrv("ns:1").connector(Arc::new(cluster.network.clone()));
            let client = client.max_reads_per_broker(NonZeroUsize::new(max_reads).unwrap()).build().unwrap();
            let mut events = JoinSet::new();
            (0..3).for_each(|index| _ = events.spawn(cluster.clone().run(index)));
            let mut callers = JoinSet::new();
            for call in calls.clone() {
                callers.spawn(make(client.clone(), call));
            }
            for (call, elapsed, results) in callers.join_all().await {
                prop_assert!(elapsed <= call.limit, "{elapsed:?} of {:?}", call.limit);
                if let Some(results) = results {
                    cluster.check(&call, &calls, max_reads, results)?;
                }
            }
            events.join_all().await;
            for peer in cluster.peers.lock().unwrap().iter() {
                prop_assert!(peer.max_in_flight() <= max_reads, "{} of {max_reads} reads", peer.max_in_flight());
            }
            sleep(30_000 * MS).await;
            cluster.check_idle(&client, max_reads).await
        })?;
    }
}

/// Makes a call. Returns it with its duration and its results, which are missing if the caller dropped the
/// future.
async fn make(client: Client, call: Call) -> (Call, Duration, Option<OffsetResults<i64>>) {
    sleep(call.start).await;
    let queues: Vec<_> = call.queues.iter().map(|(index, id)| message_queue(*index, *id)).collect();
    let start = Instant::now();
    let offsets = client.offsets().timeout(call.limit).concurrency(call.concurrency);
    let results = timeout(call.leaves.unwrap_or(Duration::MAX), offsets.latest(queues)).await.ok();
    let elapsed = if results.is_some() { start.elapsed() } else { Duration::ZERO };
    (call, elapsed, results)
}

fn message_queue(index: usize, id: u32) -> MessageQueue {
    MessageQueue::new("orders", BROKERS[index], id)
}

/// The offset that a broker returns for a queue.
fn offset(index: usize, id: u32) -> i64 {
    1_000 * index as i64 + i64::from(id)
}

/// A route with [`QUEUES`] queues at each of the brokers a, b and c.
fn route(addresses: [&str; 3]) -> Reply {
    let entries = |entry: fn(&str, &str) -> String| {
        let entries = BROKERS.iter().zip(addresses).map(|(name, address)| entry(name, address));
        entries.collect::<Vec<_>>().join(",")
    };
    let brokers =
        entries(|name, address| format!(r#"{{"brokerName":"{name}","brokerAddrs":{{"0":"{address}"}}}}"#));
    let queues = entries(|name, _| {
        format!(r#"{{"brokerName":"{name}","perm":6,"readQueueNums":{QUEUES},"writeQueueNums":{QUEUES}}}"#)
    });
    let body = format!(r#"{{"brokerDatas":[{brokers}],"queueDatas":[{queues}]}}"#);
    // Leak the body, because `Reply` must be `Copy`. A test only creates a few routes.
    Reply::Body(Duration::ZERO, body.leak())
}
