//! Submitted messages: their order, and what follows a failure. The body of a message is its key, one letter,
//! and its number.

use std::{
    assert_matches,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Buf;
use fastrand::Rng;
use futures_util::future::join_all;
use rocketmq_client::{
    AutoBatch, Compression, Delay, Duplicates, LateOutcome, Message, PendingSend, Producer, SendErrorKind,
};
use rocketmq_transport::{
    Certainty::{NotSent, Unknown},
    Command, Limit, Stage,
};
use tokio::{
    runtime::Builder,
    time::{Instant, sleep, timeout},
};

use crate::{
    producer::auto_batch::event,
    support::network::{
        MS, Network, ONE_BROKER, Reply, SEND, STORED, Scripted, TWO_BROKERS, answer, lock, message,
    },
};

const OK: &str = "stored";
const PAUSED: &str = "RMQ-C23 Admission NotSent";
const SLOW: Reply = Reply::Stored(Duration::from_millis(100), 0);

/// A broker with two queues. The keys a, c and e share one.
pub(crate) fn broker(
    script: impl Fn(&Command, usize) -> Reply + Send + Sync + 'static,
) -> (Network, Scripted) {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", script);
    (network, broker)
}

pub(crate) fn batches_of(max_messages: usize) -> AutoBatch {
    let mut limits = AutoBatch::default();
    limits.max_messages = max_messages;
    limits
}

pub(crate) fn keyed(body: &str) -> Message {
    event(body.to_owned()).with_sharding_key(&body[..1]).expect("a valid key")
}

async fn submit(producer: &Producer, bodies: &str) -> Vec<PendingSend> {
    let mut pending = Vec::new();
    for body in bodies.split(' ') {
        pending.push(producer.submit(keyed(body)).await.expect("the key is not paused"));
    }
    pending
}

pub(crate) async fn outcomes(pending: Vec<PendingSend>) -> Vec<String> {
    let ended = join_all(pending).await.into_iter().map(|result| match result {
        Ok(_) => OK.to_owned(),
        Err(error) => format!("{} {} {}", error.code_id(), error.stage(), error.certainty()),
    });
    ended.collect()
}

fn bodies(request: &Command) -> Vec<String> {
    let (mut rest, mut bodies) = (request.body(), Vec::new());
    if request.field("m").is_none_or(|is_batch| is_batch != "true") {
        return vec![String::from_utf8_lossy(rest).into()];
    }
    while !rest.is_empty() {
        let [entry, body] = [0, 16].map(|at| (&rest[at..]).get_u32() as usize);
        bodies.push(String::from_utf8_lossy(&rest[20..20 + body]).into());
        rest = &rest[entry..];
    }
    bodies
}

pub(crate) fn requests(broker: &Scripted) -> Vec<String> {
    broker.seen(SEND).iter().map(|request| bodies(request).join(" ")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_queue_has_one_batch_in_flight_and_does_not_delay_other_queues() {
    let (network, _) = broker(|_, _| SLOW);
    let producer = network.producer().auto_batch(batches_of(2)).build().unwrap();
    let receipts = join_all(submit(&producer, "a1 c1 a2 b1").await).await;
    for (receipt, (waited, offset)) in receipts.into_iter().zip([(0, 42), (0, 43), (100, 42), (0, 42)]) {
        let receipt = receipt.unwrap();
        assert_eq!(receipt.stage_clock().spent(Stage::Admission), Some(waited * MS));
        assert_eq!((receipt.elapsed(), receipt.queue_offset()), ((waited + 100) * MS, offset));
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_overtakes_an_unknown_batch_that_is_stored_late() {
    let (network, broker) =
        broker(|_, number| if number == 0 { Reply::Stored(4_000 * MS, 0) } else { STORED });
    let producer = network.producer().build().unwrap();
    let mut first = submit(&producer, "a1 a2").await;
    sleep(1_000 * MS).await;
    assert_eq!(outcomes(submit(&producer, "a3 c1").await).await, [PAUSED, OK]);
    let unknown = first.remove(0).await.unwrap_err();
    let refused = producer.submit(keyed("a4")).await.unwrap_err();
    let SendErrorKind::KeyPaused { message_id, certainty, .. } = refused.kind() else { panic!("{refused}") };
    assert_eq!((&**message_id, *certainty), (unknown.message_id(), Unknown));
    assert_matches!(unknown.late_outcome(Duration::MAX).await, LateOutcome::Stored { .. });
    assert_eq!(["a", "a", "c"].map(|key| producer.resume_key("orders", key)), [true, false, false]);
    assert_eq!(outcomes(submit(&producer, "a3 a4").await).await, [OK; 2]);
    assert_eq!(requests(&broker), ["a1 a2", "c1", "a3 a4"]);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_expires_in_line_is_not_sent_and_pauses_its_key() {
    let (network, broker) = broker(|_, _| Reply::Stored(2_990 * MS, 0));
    let producer = network.producer().auto_batch(batches_of(1)).build().unwrap();
    let mut pending = submit(&producer, "a1 c1").await;
    sleep(2_000 * MS).await;
    pending.extend(submit(&producer, "c2").await);
    assert_eq!(outcomes(pending).await, [OK, "RMQ-C02 Admission NotSent", PAUSED]);
    assert_eq!(requests(&broker), ["a1"]);
}

#[tokio::test(start_paused = true)]
async fn the_next_request_of_a_queue_takes_all_that_waits() {
    let (network, broker) = broker(|_, _| Reply::Stored(900 * MS, 0));
    let (producer, mut pending) = (network.producer().build().unwrap(), Vec::new());
    for body in ["a1", "a2", "a3", "a4"] {
        pending.extend(submit(&producer, body).await);
        sleep(200 * MS).await;
    }
    assert_eq!(outcomes(pending).await, [OK; 4]);
    assert_eq!(requests(&broker), ["a1", "a2 a3 a4"]);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_too_short_for_a_retry_still_allows_a_request() {
    let (network, _) = broker(|_, _| STORED);
    let producer = network.producer().timeout(40 * MS).build().unwrap();
    assert_eq!(outcomes(submit(&producer, "a1").await).await, [OK]);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_batch_of_one_key_is_repeated_only_message_by_message() {
    let (network, broker) = broker(|_, number| if number == 0 { answer(13, "illegal") } else { STORED });
    let producer = network.producer().build().unwrap();
    assert_eq!(outcomes(submit(&producer, "a1 a2").await).await, [OK; 2]);
    assert_eq!(requests(&broker), ["a1 a2", "a1", "a2"]);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_message_pauses_only_its_key() {
    let (network, _) = broker(|request, _| match bodies(request).contains(&"a2".into()) {
        true => answer(13, "illegal"),
        false => STORED,
    });
    let producer = network.producer().auto_batch(batches_of(4)).build().unwrap();
    let ended = outcomes(submit(&producer, "a1 a2 c1 a3 a4 c2").await).await;
    assert_eq!(ended, [OK, "RMQ-C08 AwaitingResponse Refused", OK, PAUSED, PAUSED, OK]);
}

#[tokio::test(start_paused = true)]
async fn keys_share_requests_again_after_a_rejection_that_is_not_about_keys() {
    let (network, broker) = broker(|_, number| if number == 0 { answer(13, "illegal") } else { STORED });
    let producer = network.producer().build().unwrap();
    for bodies in ["a1 c1", "a2 c2"] {
        assert_eq!(outcomes(submit(&producer, bodies).await).await, [OK; 2]);
    }
    assert_eq!(requests(&broker), ["a1 c1", "a1", "c1", "a2 c2"]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_of_several_keys_goes_to_the_queue_of_these_keys() {
    let (network, broker) = broker(|_, _| STORED);
    let (producer, batches) = (network.producer().build().unwrap(), ["a1", "a2 c1", "a3 c2"]);
    for bodies in batches {
        join_all(submit(&producer, bodies).await).await;
    }
    assert_eq!(requests(&broker), batches);
    let queues = Vec::from_iter(broker.seen(SEND).iter().map(|request| request.require::<i32>("e").unwrap()));
    assert_eq!(queues, [queues[0]; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_fifo_topic_behind_a_proxy_gets_one_request_per_key_at_the_same_time() {
    let (network, broker) =
        broker(|request, _| match request.field("i").unwrap().contains("__SHARDINGKEY") {
            true => SLOW,
            false => answer(13, "the expected type is FIFO, but actual type is NORMAL"),
        });
    let (producer, start) = (network.producer().auto_batch(batches_of(3)).build().unwrap(), Instant::now());
    assert_eq!(outcomes(submit(&producer, "a1 c1 a2 c2 a3").await).await, [OK; 5]);
    assert_eq!(requests(&broker), ["a1 c1 a2", "a1 a2", "c1", "a3", "c2"]);
    assert_eq!(start.elapsed(), 200 * MS);
}

#[tokio::test(start_paused = true)]
async fn messages_that_cannot_share_a_request_keep_their_turn() {
    for (alone, min_bytes) in [
        (keyed("a3").with_delay(Delay::Level(1)), usize::MAX),
        (keyed(&"a".repeat(200_000)), usize::MAX),
        (keyed(&"a".repeat(100)), 100),
    ] {
        let ((network, broker), mut compression) = (broker(|_, _| STORED), Compression::default());
        compression.min_bytes = min_bytes;
        let producer = network.producer().compression(compression).build().unwrap();
        let mut pending = submit(&producer, "a1 a2").await;
        pending.push(producer.submit(alone).await.unwrap());
        pending.extend(submit(&producer, "a4 a5").await);
        assert_eq!(outcomes(pending).await, [OK; 5]);
        assert_matches!(&requests(&broker)[..], [first, _, last] if first == "a1 a2" && last == "a4 a5");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_room_and_only_its_return_submits() {
    for limit in [Limit { requests: 2, bytes: 1 << 20 }, Limit { requests: 9, bytes: 200 }] {
        let (network, broker) = broker(|_, _| SLOW);
        let producer = network.producer().max_submitted(limit).build().unwrap();
        drop(submit(&producer, "a1 a2").await);
        assert!(timeout(99 * MS, producer.submit(keyed("a0"))).await.is_err());
        let pending = submit(&producer, "a3 a4 a5").await;
        drop(producer);
        assert_eq!(outcomes(pending).await, [OK; 3]);
        assert_eq!(requests(&broker), ["a1 a2", "a3 a4", "a5"]);
    }
    let none = Network::default().producer().max_submitted(Limit { requests: 0, bytes: 1 });
    assert!(none.build().unwrap_err().to_string().contains("max_submitted"));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_message_is_refused_at_once_and_pauses_nothing() {
    let producer = broker(|_, _| STORED).0.producer().build().unwrap();
    let misnamed = Message::new("no topic", "a1").with_sharding_key("a").unwrap();
    for invalid in [message().with_tag("\u{1}"), keyed("a1").with_tag("\u{1}"), misnamed] {
        assert_eq!(producer.submit(invalid).await.unwrap_err().code_id(), "RMQ-C01");
    }
    assert_eq!(outcomes(submit(&producer, "a1").await).await, [OK]);
}

#[tokio::test(start_paused = true)]
async fn a_key_moves_to_another_queue_after_its_earlier_messages() {
    let network = Network::default();
    let (_, route) = network.changing_name_server(Reply::Body(Duration::ZERO, ONE_BROKER));
    let [old, new] = network.brokers([Reply::Stored(50_000 * MS, 0), STORED]);
    let producer = network.producer().timeout(Duration::MAX).build().unwrap();
    let mut pending = submit(&producer, "a1").await;
    route.set(Reply::Body(Duration::ZERO, TWO_BROKERS));
    sleep(45_000 * MS).await;
    pending.extend(submit(&producer, "c1 a2").await);
    assert_eq!(outcomes(pending).await, [OK; 3]);
    let times = new.times(SEND).into_iter().map(|at| (at - old.times(SEND)[0]).as_secs());
    assert_eq!(Vec::from_iter(times), [45, 50]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_sends_submitted_messages_until_its_bound() {
    const CUT_OFF: &str = "RMQ-T10 AwaitingResponse Unknown";
    for (bound, counts, ended, sent) in [
        (50, (0, 3), [CUT_OFF, PAUSED, "RMQ-C10 Admission NotSent"], &["a1"][..]),
        (150, (1, 2), [OK, CUT_OFF, CUT_OFF], &["a1", "a2 c1"]),
    ] {
        let (network, broker) = broker(|_, _| SLOW);
        let producer = network.producer().build().unwrap();
        let mut pending = submit(&producer, "a1").await;
        sleep(MS).await;
        pending.extend(submit(&producer, "a2 c1").await);
        let report = producer.shutdown(bound * MS).await;
        assert_eq!((report.finished, report.unfinished), counts);
        assert_eq!(outcomes(pending).await, ended);
        assert_eq!(producer.submit(keyed("e1")).await.unwrap_err().code_id(), "RMQ-C10");
        assert_eq!(requests(&broker), sent);
    }
}

#[test]
fn the_end_of_a_runtime_fails_its_lines_and_leaves_the_producer_usable() {
    let runtime = || Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let producer = broker(|_, _| SLOW).0.producer().auto_batch(batches_of(2)).build().unwrap();
    let pending = runtime().block_on(async {
        let mut pending = submit(&producer, "a1").await;
        sleep(50 * MS).await;
        pending.extend(submit(&producer, "a2 c1").await);
        pending
    });
    runtime().block_on(async {
        let ended = outcomes(pending).await;
        assert_eq!(ended, ["RMQ-C10 AwaitingResponse Unknown", PAUSED, "RMQ-C10 Admission NotSent"]);
        assert_eq!(outcomes(submit(&producer, "e1").await).await, [OK]);
    });
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_topic_with_too_many_paused_keys_accepts_no_message() {
    let producer = broker(|_, _| answer(2, "busy")).0.producer().attempts(1).build().unwrap();
    for key in 0..65_536 {
        // Without message keys, each would need a request of its own, since the broker stores none.
        let message = message().with_keys(["key"]).with_sharding_key(key.to_string()).unwrap();
        drop(producer.submit(message).await.unwrap());
    }
    sleep(3_000 * MS).await;
    assert_eq!(producer.submit(keyed("a1")).await.unwrap_err().code_id(), "RMQ-C23");
    assert!(producer.resume_key("orders", "0"));
    assert!(producer.submit(keyed("a1")).await.is_ok());
}

/// The bodies that a broker stores, each with the time at which it does.
type Store = Arc<Mutex<Vec<(Instant, String)>>>;

/// A broker that refuses, loses and delays requests, and stores some after their connection has ended.
fn faulty_broker(rng: Rng, store: Store) -> Network {
    let rng = Mutex::new(rng);
    let script = move |request: &Command, _| {
        let mut rng = lock(&rng);
        let (short, long) = (rng.u32(..40) * MS, rng.u32(..5_000) * MS);
        let (stored_after, reply) = match rng.u8(..24) {
            0 | 1 => (None, answer(2, "busy")),
            2 | 3 => (None, answer(13, "illegal")),
            4 => (None, Reply::Cut),
            5 => (None, Reply::Silence),
            6 => (Some(long), Reply::Cut),
            7 => (Some(long), Reply::Stored(long, 0)),
            _ => (Some(short), Reply::Stored(short, 0)),
        };
        if let Some(after) = stored_after {
            lock(&store).extend(bodies(request).into_iter().map(|body| (Instant::now() + after, body)));
        }
        reply
    };
    broker(script).0
}

/// Submits 20 messages with `key`, resubmitting from each failed message onwards. Returns how often each was,
/// or may have been, stored.
async fn publish(producer: &Producer, key: char, mut rng: Rng, codes: &Mutex<BTreeSet<&str>>) -> [usize; 20] {
    let (mut next, mut copies) = (0, [0; 20]);
    while next < copies.len() {
        let mut pending = Vec::new();
        for number in next..copies.len() {
            match producer.submit(keyed(&format!("{key}{number}"))).await {
                Ok(send) => pending.push((number, tokio::spawn(timeout(3_001 * MS, send)))),
                Err(error) => assert_eq!((error.code_id(), error.certainty()), ("RMQ-C23", NotSent)),
            }
            if rng.u8(..4) == 0 {
                sleep(rng.u32(..200) * MS).await;
            }
        }
        for (number, send) in pending {
            let result = send.await.expect("no panic").expect("a message ends by its deadline");
            let attempts =
                result.as_ref().map_or_else(|error| error.attempts(), |receipt| receipt.attempts());
            copies[number] +=
                attempts.iter().filter(|it| matches!(it.certainty(), None | Some(Unknown))).count();
            if let Err(error) = result {
                lock(codes).insert(error.code_id());
            } else {
                assert_eq!(number, next, "a message of {key} has overtaken a failed one");
                next += 1;
            }
        }
        assert_eq!(producer.resume_key("orders", &key.to_string()), next < copies.len());
    }
    copies
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn first_copies_are_in_order_in_seeded_schedules() {
    let codes = Mutex::default();
    for seed in 0..100 {
        println!("seed {seed}");
        let (mut rng, store) = (Rng::with_seed(seed), Store::default());
        let producer =
            faulty_broker(rng.fork(), store.clone()).producer().auto_batch(batches_of(rng.usize(1..12)));
        let producer = producer.duplicates(if rng.bool() { Duplicates::Allow } else { Duplicates::Forbid });
        let producer =
            producer.max_submitted(Limit { requests: rng.u64(1..80), bytes: 1 << 20 }).build().unwrap();
        let allowed = join_all(('a'..='e').map(|key| publish(&producer, key, rng.fork(), &codes))).await;
        assert_eq!(producer.shutdown(Duration::ZERO).await.unfinished, 0);
        let mut store = lock(&store);
        store.sort_by_key(|(at, _)| *at);
        for (key, allowed) in ('a'..='e').zip(allowed) {
            let mut copies = BTreeMap::<usize, usize>::new();
            for number in store.iter().filter_map(|(_, body)| body.strip_prefix(key)?.parse().ok()) {
                assert!(copies.len() >= number, "{key}{number} is stored too early");
                *copies.entry(number).or_default() += 1;
            }
            assert_eq!(copies.len(), allowed.len());
            assert!(copies.into_values().zip(allowed).all(|(stored, allowed)| stored <= allowed), "{key}");
        }
    }
    assert!(lock(&codes).is_superset(&["RMQ-C02", "RMQ-C08", "RMQ-C23", "RMQ-T01"].into()), "{codes:?}");
}
