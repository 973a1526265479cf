//! Property tests: a POP consumer keeps its guarantees however its brokers and its application behave.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use proptest::{prelude::*, test_runner::TestCaseError};
use rocketmq_client::PopConsumer;
use rocketmq_transport::Command;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::support::{
    network::{
        ACK, BATCH_ACK, CHANGE_TIME, MS, Network, POP, Reply, SEND, STORED, Scripted, TWO_BROKERS, answer,
        lock,
    },
    records::Popped,
    sweep,
};

/// How a broker responds to one POP request.
#[derive(Clone, Copy, Debug)]
enum Act {
    /// Delivers up to this number of records after a delay, each with this number of messages.
    Deliver(Duration, i64, i64),
    /// Holds the long poll until it expires without a message.
    Hold,
    Silence,
    Refuse,
    Cut,
}

fn act() -> impl Strategy<Value = Act> {
    let wait = prop_oneof![Just(0), 1..1_000u64, 1_000..20_000u64].prop_map(Duration::from_millis);
    prop_oneof![
        8 => (wait, 1..=32i64, prop_oneof![Just(1i64), 2..40i64])
            .prop_map(|(wait, records, batch)| Act::Deliver(wait, records, batch)),
        2 => Just(Act::Hold),
        1 => Just(Act::Silence),
        1 => Just(Act::Refuse),
        1 => Just(Act::Cut),
    ]
}

/// What an application does.
#[derive(Clone, Debug)]
struct Application {
    window: usize,
    /// Pairs of a receive timeout and a processing time, in milliseconds. The application cycles through
    /// them.
    patience: Vec<(u64, u64)>,
    /// When and how the application stops the consumer.
    end: (Duration, End),
    /// When broker a moves to another address.
    move_after: Duration,
}

#[derive(Clone, Copy, Debug)]
enum End {
    Close,
    Drop,
    /// A shutdown with this timeout.
    Shutdown(Duration),
}

fn end() -> impl Strategy<Value = End> {
    let bound = prop_oneof![Just(0), 1..20_000u64].prop_map(Duration::from_millis);
    prop_oneof![Just(End::Close), Just(End::Drop), bound.prop_map(End::Shutdown)]
}

fn application() -> impl Strategy<Value = Application> {
    let patience = prop::collection::vec((0..3_000u64, prop_oneof![Just(0), 0..500u64]), 1..5);
    let end = (1..60_000u64, end());
    (1..50usize, patience, end, 1..60_000u64).prop_map(|(window, patience, (end, way), move_after)| {
        let (end, move_after) = (Duration::from_millis(end), Duration::from_millis(move_after));
        Application { window, patience, end: (end, way), move_after }
    })
}

/// A POP request.
#[derive(Debug)]
struct Poll {
    address: &'static str,
    requested: usize,
    popped: Popped,
    /// When its response is sent.
    answer_at: Option<Instant>,
    /// When the client gives up, or the connection ends.
    end_at: Instant,
    /// Whether the connection ended in the millisecond of the response.
    may_be_lost: bool,
}

/// All POP requests, and the messages that were delivered to the application.
#[derive(Debug, Default)]
struct Ledger {
    polls: Vec<Poll>,
    next_offset: i64,
    handed_out: BTreeSet<i64>,
    /// The requests that asked for more messages than the buffer had capacity for.
    excess: Vec<String>,
}

impl Ledger {
    /// The number of messages that the client has requested or buffered at `now`. A response sent in this
    /// millisecond may still be in transit.
    fn taken(&self, now: Instant) -> usize {
        // Messages that were lost with their connection would otherwise count as buffered forever.
        let arrived = self.polls.iter().filter(|poll| !poll.may_be_lost);
        let taken = arrived.map(|poll| match poll.answer_at {
            Some(at) if at <= now + MS && at < poll.end_at => {
                let offsets = poll.popped.first..poll.popped.first + poll.popped.records * poll.popped.batch;
                let buffered = offsets.filter(|offset| !self.handed_out.contains(offset)).count();
                if at + MS < now { buffered } else { buffered.min(poll.requested) }
            }
            _ if now < poll.end_at => poll.requested,
            _ => 0,
        });
        taken.sum()
    }

    /// Closes the connections of the broker at `address`.
    fn cut(&mut self, address: &str, now: Instant) {
        for poll in self.polls.iter_mut().filter(|poll| poll.address == address) {
            if poll.answer_at.is_none_or(|at| at > now + MS) {
                (poll.answer_at, poll.end_at) = (None, poll.end_at.min(now));
            }
            poll.may_be_lost |= poll.answer_at.is_some_and(|at| at + MS >= now);
        }
    }

    fn reply(&mut self, address: &'static str, request: &Command, act: Act, window: usize) -> Reply {
        let now = Instant::now();
        let field = |name| request.field(name).and_then(|value| value.parse().ok()).expect("a number");
        let (requested, poll_time): (i64, i64) = (field("maxMsgNums"), field("pollTime"));
        let poll_time = Duration::from_millis(poll_time.cast_unsigned());
        let (mut popped, mut answer_at) = (Popped::singles(self.next_offset, 0), None);
        let reply = match act {
            Act::Deliver(wait, records, batch) => {
                popped = Popped { records: records.min(requested), batch, ..popped };
                self.next_offset += popped.records * popped.batch;
                answer_at = Some(now + wait);
                Reply::Popped(wait, popped)
            }
            Act::Hold => {
                answer_at = Some(now + poll_time);
                Reply::Answer(poll_time, 210, "no new message")
            }
            Act::Silence => Reply::Silence,
            Act::Refuse => {
                answer_at = Some(now);
                answer(2, "busy")
            }
            Act::Cut => Reply::Cut,
        };
        let requested = usize::try_from(requested).expect("a positive number");
        let taken = self.taken(now);
        // If the buffer has fewer slots than there are brokers, the other broker may hold a request for one
        // extra message.
        if requested + taken > window + usize::from(window < 2) {
            self.excess.push(format!("{requested} requested in addition to {taken}"));
        }
        self.polls.push(Poll {
            address,
            requested,
            popped,
            answer_at,
            end_at: now + poll_time + Duration::from_secs(10),
            may_be_lost: false,
        });
        if matches!(act, Act::Cut) {
            self.cut(address, now);
        }
        reply
    }
}

/// The brokers a and b, which share one list of acts.
struct Cluster {
    network: Network,
    ledger: Arc<Mutex<Ledger>>,
    acts: Vec<Act>,
    window: usize,
}

impl Cluster {
    fn broker(&self, address: &'static str) -> Scripted {
        let (ledger, acts, window) = (Arc::clone(&self.ledger), self.acts.clone(), self.window);
        self.network.peer(address, move |request, _| match request.code().0 {
            POP => {
                let mut ledger = lock(&ledger);
                let act = acts.get(ledger.polls.len()).copied().unwrap_or(Act::Hold);
                ledger.reply(address, request, act, window)
            }
            CHANGE_TIME => Reply::ChangedTime(1_700_000_001_000),
            ACK => answer(0, ""),
            // Refusing batch acks makes the consumer send one request per ack.
            BATCH_ACK => answer(3, "request type 200151 not supported"),
            _ => STORED,
        })
    }
}

/// Receives and acks messages until `end`. Returns their offsets by broker, in order.
async fn consume(
    consumer: &PopConsumer,
    application: &Application,
    end: Instant,
    ledger: &Mutex<Ledger>,
) -> BTreeMap<String, Vec<i64>> {
    let mut received: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (patience, work) in application.patience.iter().cycle() {
        // Simulated time must advance even if the receive timeout is zero, hence the sleep after a timeout.
        let patience = Duration::from_millis(*patience);
        match timeout(patience, consumer.receive()).await {
            Ok(Ok(delivery)) => {
                lock(ledger).handed_out.insert(delivery.queue_offset());
                let broker = delivery.queue().broker().to_owned();
                received.entry(broker).or_default().push(delivery.queue_offset());
                delivery.ack().await.expect("brokers confirm acks");
            }
            Ok(Err(error)) => panic!("{error}"),
            Err(_) => sleep(MS).await,
        }
        sleep(Duration::from_millis(*work)).await;
        if Instant::now() >= end {
            break;
        }
    }
    received
}

/// Runs an application until it stops, and checks what happened to each message.
async fn run(application: Application, acts: Vec<Act>) -> Result<(), TestCaseError> {
    let Application { window, move_after, end: (end, way), .. } = application;
    let network = Network::default();
    let (_names, routes) = network.changing_name_server(Reply::Body(Duration::ZERO, TWO_BROKERS));
    let has_cuts = acts.iter().any(|act| matches!(act, Act::Cut)) || move_after < end;
    let cluster = Cluster { network: network.clone(), ledger: Arc::default(), acts, window };
    let mut brokers = vec![cluster.broker("a:1"), cluster.broker("b:1")];
    let client = network.client();
    let consumer = client.pop_consumer("billing", "orders").max_buffered(window);
    let consumer = consumer.invisible_time(Duration::from_secs(3_600)).poll_time(Duration::from_secs(2));
    let consumer = consumer.build().expect("valid settings");

    let began = Instant::now();
    let moves = async {
        if move_after < end {
            sleep_until(began + move_after).await;
            network.remove("a:1");
            brokers.push(cluster.broker("moved:1"));
            routes.set(Reply::Body(Duration::ZERO, MOVED));
            lock(&cluster.ledger).cut("a:1", Instant::now());
            brokers[0].cut();
        }
    };
    let (received, ()) = tokio::join!(consume(&consumer, &application, began + end, &cluster.ledger), moves);
    match way {
        End::Close => consumer.close(),
        End::Drop => drop(consumer),
        End::Shutdown(bound) => {
            let began = Instant::now();
            consumer.shutdown(bound).await;
            // Timers have a resolution of a millisecond.
            prop_assert!(began.elapsed() <= bound + MS, "{:?}, not {bound:?}", began.elapsed());
        }
    }
    sleep(Duration::from_secs(200)).await;

    prop_assert!(client.usage().is_idle(), "{:?}", client.usage());
    for (broker, offsets) in &received {
        prop_assert!(offsets.is_sorted_by(|earlier, later| earlier < later), "{broker}: {offsets:?}");
    }
    let ledger = lock(&cluster.ledger);
    prop_assert_eq!(&ledger.excess, &Vec::<String>::new());
    check_records(&ledger, &brokers, has_cuts)
}

/// Checks that each delivered record was acked if the application received all its messages, and was returned
/// otherwise. A batch record is always acked, and its undelivered messages are copied.
fn check_records(ledger: &Ledger, brokers: &[Scripted], has_cuts: bool) -> Result<(), TestCaseError> {
    let settled = |code| -> Vec<i64> {
        let requests = brokers.iter().flat_map(|broker| broker.seen(code));
        let offset = |request: Command| request.field("offset").and_then(|offset| offset.parse().ok());
        requests.filter_map(offset).collect()
    };
    let (acked, returned) = (settled(ACK), settled(CHANGE_TIME));
    let mut expected_copies = 0;
    for Poll { popped, answer_at, may_be_lost, .. } in &ledger.polls {
        if popped.batch > 1 && answer_at.is_some() && !may_be_lost {
            let offsets = popped.first..popped.first + popped.records * popped.batch;
            expected_copies += offsets.filter(|offset| !ledger.handed_out.contains(offset)).count();
        }
        for record in (0..popped.records).map(|record| popped.first + record * popped.batch) {
            let handed_out =
                (record..record + popped.batch).all(|offset| ledger.handed_out.contains(&offset));
            let expected = match answer_at {
                None => (0, 0),
                Some(_) if handed_out || popped.batch > 1 => (1, 0),
                Some(_) => (0, 1),
            };
            let count = |settled: &[i64]| settled.iter().filter(|offset| **offset == record).count();
            let (acks, returns) = (count(&acked), count(&returned));
            // A request whose response is cut off is retried.
            let counted = if has_cuts { (acks.min(1), returns.min(1)) } else { (acks, returns) };
            let is_lost = *may_be_lost && counted == (0, 0);
            prop_assert!(is_lost || counted == expected, "record {record}: {counted:?}, not {expected:?}");
        }
    }
    let copies: usize = brokers.iter().map(|broker| broker.count(SEND)).sum();
    prop_assert!(
        copies == expected_copies || has_cuts && copies > expected_copies,
        "{copies} of {expected_copies}"
    );
    Ok(())
}

proptest! {
    #![proptest_config(sweep::random_cases(128))]

    #[test]
    fn a_consumer_requests_what_it_has_room_for_and_settles_each_message_once(
        application in application(),
        acts in prop::collection::vec(act(), 0..40),
    ) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(run(application, acts))?;
    }
}

/// The brokers a (`moved:1`) and b (`b:1`).
const MOVED: &str = r#"{"brokerDatas":[
    {"brokerName":"a","brokerAddrs":{0:"moved:1"}},
    {"brokerName":"b","brokerAddrs":{0:"b:1"}}],
    "queueDatas":[
    {"brokerName":"a","perm":6,"readQueueNums":1,"writeQueueNums":1},
    {"brokerName":"b","perm":6,"readQueueNums":1,"writeQueueNums":1}]}"#;
