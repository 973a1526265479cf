//! A broker refuses a single message without keys for a compacted topic. Within a batch, it confirms such a
//! message and never delivers it.

use std::{ops::Range, time::Duration};

use futures_util::future::join_all;
use rocketmq_client::{AutoBatch, BatchLimits, Message, Producer, SendOptions};
use rocketmq_transport::{Certainty, Command, RequestDeadline};
use tokio::time::{Instant, sleep};

use crate::{
    producer::{
        durability_probes::{WAYS, send_list},
        ordered_sends::requests,
    },
    support::{
        network::{
            MS, Network, ONE_QUEUE, Reply, SEND, STORED, Scripted, TOPIC_SETTINGS, TWO_BROKERS, answer,
        },
        values::{MINUTE, V5_5_0},
    },
};

const V4_9_7: i16 = 407;

fn compacted(request: &Command, _: usize) -> Reply {
    let is_batch = request.field("m").is_some_and(|is_batch| is_batch == "true");
    let has_keys = request.field("i").is_some_and(|properties| properties.contains("KEYS\u{1}"));
    if is_batch || has_keys { STORED } else { answer(13, "Required message key is missing") }
}

/// A message for each word. Those that begin with k have a key.
fn messages(words: &str) -> Vec<Message> {
    let message = |word: &str| {
        Message::new("orders", word.to_owned()).with_keys(word.starts_with('k').then_some("key"))
    };
    words.split(' ').map(message).collect()
}

fn producer(network: &Network) -> Producer {
    network.producer().auto_batch(AutoBatch::default()).build().expect("valid settings")
}

#[tokio::test(start_paused = true)]
async fn no_message_without_keys_gets_a_receipt_from_a_compacted_topic() {
    for way in WAYS {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        network.peer("a:1", compacted);
        let (producer, messages) = (producer(&network), messages("k0 k1 2 3 4"));
        for _ in 0..2 {
            let outcomes = send_list(&producer, way, &messages).await;
            assert!(outcomes[..2].iter().all(Result::is_ok), "{way}: {outcomes:?}");
            for outcome in &outcomes[2..] {
                assert!(outcome.as_ref().is_err_and(|it| it.to_string().contains("key is missing")), "{way}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_is_not_blamed_for_the_one_that_has_gone_before_it() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    network.peer("a:1", compacted);
    let outcomes = send_list(&producer(&network), "send_batches", &messages("0 k1")).await;
    assert!(!outcomes[1].as_ref().unwrap_err().is_caused_by_message());
}

#[tokio::test(start_paused = true)]
async fn any_other_topic_costs_one_more_request_and_messages_with_keys_cost_none() {
    for way in WAYS {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let broker = network.always("a:1", STORED);
        let producer = producer(&network);
        for words in ["k0 k1 k2", "0 1 2", "3 4 5"] {
            assert!(send_list(&producer, way, &messages(words)).await.iter().all(Result::is_ok));
        }
        assert_eq!(requests(&broker), ["k0 k1 k2", "0", "1 2", "3 4 5"], "{way}");
        assert_eq!(broker.count(TOPIC_SETTINGS), 0, "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_broker_does_not_speak_for_another() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.always("a:1", STORED);
    let refusing = network.peer("b:1", compacted);
    let producer = producer(&network);
    for _ in 0..6 {
        send_list(&producer, "submit", &messages("0 1 2")).await;
    }
    assert!(refusing.count(SEND) > 0 && requests(&refusing).iter().all(|request| !request.contains(' ')));
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_never_stores_a_message_does_not_make_batches_fall_apart() {
    for way in &WAYS[1..] {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        network.always("a:1", answer(16, "no permission"));
        let healthy = network.always("b:1", STORED);
        let producer = producer(&network);
        for _ in 0..4 {
            let outcomes = send_list(&producer, way, &messages("0 1 2 3 4 5 6 7 8 9")).await;
            assert!(outcomes.iter().all(Result::is_ok), "{way}");
        }
        assert!(healthy.count(SEND) <= 8, "{way}: {:?}", requests(&healthy));
    }
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_the_first_message_by_a_busy_broker_is_that_of_its_batch() {
    for way in &WAYS[1..] {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let broker = network.always("a:1", answer(2, "busy"));
        let producer = network.producer().auto_batch(AutoBatch::default()).attempts(1).build().unwrap();
        for outcome in send_list(&producer, way, &messages("0 1 2 3")).await {
            assert!(outcome.unwrap_err().to_string().contains("busy"), "{way}");
        }
        assert_eq!(broker.count(SEND), 1, "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_hedged_to_a_broker_that_has_had_no_message_yet() {
    for way in &WAYS[1..] {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let brokers = ["a:1", "b:1"].map(|address| network.always(address, STORED));
        let (producer, messages) = (producer(&network), messages("0 1 2"));
        send_list(&producer, way, &messages).await;
        // Both requests have gone to one broker, and the next turn is the other's. A plain send uses it up.
        let used = brokers.iter().find(|broker| broker.count(SEND) == 2).unwrap();
        producer.send(messages[0].clone().with_keys(["key"])).await.unwrap();
        assert_eq!(used.count(SEND), 2);
        used.freeze();
        let began = Instant::now();
        assert!(send_list(&producer, way, &messages).await.iter().all(Result::is_ok), "{way}");
        assert!(began.elapsed() > 100 * MS, "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_divided_only_once_however_many_slow_brokers_there_are() {
    for way in &WAYS[1..] {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let brokers = network.brokers([Reply::Stored(1_400 * MS, 0)]);
        let outcomes = send_list(&producer(&network), way, &messages("0 1 2 3 4")).await;
        assert!(outcomes.iter().all(Result::is_ok), "{way}: {outcomes:?}");
        assert_eq!(brokers.iter().map(|broker| broker.count(SEND)).sum::<usize>(), 2, "{way}");
    }
}

/// The ways in which a batch shares its timeout with the message before it, and need not keep the order.
const UNORDERED: [&str; 2] = ["submit", "auto_batch"];

/// A broker that answers a send as `script` does, but only after `delay`.
fn slow_broker(
    network: &Network,
    delay: Duration,
    settings: Reply,
    script: fn(&Command, usize) -> Reply,
) -> Scripted {
    network.name_server(ONE_QUEUE);
    network.peer("a:1", move |request, number| match script(request, number) {
        _ if request.code().0 == TOPIC_SETTINGS => settings,
        Reply::Answer(_, code, remark) => Reply::Answer(delay, code, remark),
        _ => Reply::Stored(delay, 0),
    })
}

#[tokio::test(start_paused = true)]
async fn the_first_batch_needs_the_time_of_only_one_response_from_a_slow_broker() {
    for way in UNORDERED {
        for (version, questions) in [(V5_5_0, 1), (V4_9_7, 0)] {
            let network = Network::default();
            let broker = slow_broker(&network, 2_800 * MS, Reply::Body(MS, "{}"), |_, _| STORED);
            broker.set_version(version);
            let outcomes = send_list(&producer(&network), way, &messages("0 1 2 3")).await;
            assert!(outcomes.iter().all(Result::is_ok), "{way}: {outcomes:?}");
            assert_eq!(requests(&broker), ["0", "1 2 3"], "{way}");
            assert_eq!(broker.count(TOPIC_SETTINGS), questions, "{way}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_broker_gets_no_batch_without_keys_unless_it_denies_compaction() {
    let settings = [
        Reply::Body(MS, r#"{"attributes":{"cleanup.policy":"COMPACTION"}}"#),
        Reply::Body(MS, "<html>"),
        answer(3, "not supported"),
        answer(16, "no permission"),
        answer(17, "no such topic"),
        Reply::Silence,
    ];
    for (way, settings) in UNORDERED.into_iter().flat_map(|way| settings.map(|it| (way, it))) {
        let network = Network::default();
        let broker = slow_broker(&network, 500 * MS, settings, compacted);
        broker.set_version(V5_5_0);
        let producer = producer(&network);
        for _ in 0..3 {
            for outcome in send_list(&producer, way, &messages("0 1 2")).await {
                assert!(outcome.unwrap_err().to_string().contains("key is missing"), "{way}: {settings:?}");
            }
        }
        assert_eq!(broker.count(TOPIC_SETTINGS), 1, "{way}: {settings:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_broker_is_asked_although_the_first_dial_has_failed() {
    // Broker a restarts in the first case, and stays down in the second.
    for (route, address) in [(ONE_QUEUE, "a:1"), (TWO_BROKERS, "b:1")] {
        // Each new producer begins at a random broker.
        for way in [UNORDERED; 4].concat() {
            let network = Network::default();
            network.name_server(route);
            let start = async {
                sleep(300 * MS).await;
                network.peer(address, |request, _| match request.code().0 {
                    TOPIC_SETTINGS => Reply::Body(MS, "{}"),
                    _ => Reply::Stored(1_600 * MS, 0),
                });
            };
            let (producer, messages) = (producer(&network), messages("0 1 2 3"));
            let (outcomes, ()) = tokio::join!(send_list(&producer, way, &messages), start);
            assert!(outcomes.iter().all(Result::is_ok), "{way} at {address}: {outcomes:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_message_waits_for_the_head_beyond_its_own_deadline() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    network.always("a:1", Reply::Silence);
    let (producer, began) = (producer(&network), Instant::now());
    let send = async |(message, timeout): (Message, Duration)| {
        let options = SendOptions::default().with_deadline(RequestDeadline::after(timeout));
        producer.send_with(message, options).await.unwrap_err();
        assert!(began.elapsed() <= timeout + 10 * MS, "{:?} of {timeout:?}", began.elapsed());
    };
    let timeouts = [30_000, 28_000, 29_000].map(|millis| millis * MS);
    join_all(messages("0 k1 2").into_iter().zip(timeouts).map(send)).await;
}

#[tokio::test(start_paused = true)]
async fn a_message_that_expires_behind_the_head_does_not_take_over_its_late_outcome() {
    for way in UNORDERED {
        let network = Network::default();
        let broker = slow_broker(&network, 4_000 * MS, answer(16, "no permission"), |_, _| STORED);
        let producer = producer(&network);
        let outcomes = send_list(&producer, way, &messages("0 1 2")).await;
        let certainties = Vec::from_iter(outcomes.iter().map(|it| it.as_ref().unwrap_err().certainty()));
        assert_eq!(certainties, [Certainty::Unknown, Certainty::NotSent, Certainty::NotSent], "{way}");
        assert_eq!(requests(&broker), ["0"], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_head_that_is_too_large_fails_alone() {
    for way in &WAYS[1..] {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        network.peer("a:1", |request, _| match request.body().len() {
            ..=4_096 => STORED,
            _ => answer(13, "the message is illegal, maybe msg body or properties length not matched. msg body length limit 4096B"),
        });
        let messages = messages(&format!("{} 1 2 3", "x".repeat(5_000)));
        let outcomes = send_list(&producer(&network), way, &messages).await;
        assert_eq!(Vec::from_iter(outcomes.iter().map(Result::is_ok)), [false, true, true, true], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_does_not_keep_the_question_from_another() {
    // Each new producer begins at a random broker.
    for way in [UNORDERED; 4].concat() {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        network.blackhole("a:1");
        network.peer("b:1", |request, _| match request.code().0 {
            TOPIC_SETTINGS => Reply::Body(MS, "{}"),
            _ => Reply::Stored(1_000 * MS, 0),
        });
        let outcomes = send_list(&producer(&network), way, &messages("0 1 2 3")).await;
        assert!(outcomes.iter().all(Result::is_ok), "{way}: {outcomes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_question_that_ends_its_connection_is_not_repeated() {
    for way in UNORDERED {
        let network = Network::default();
        let broker = slow_broker(&network, 500 * MS, Reply::Cut, |_, _| STORED);
        let outcomes = send_list(&producer(&network), way, &messages("0 1 2 3")).await;
        assert!(outcomes.iter().all(Result::is_ok), "{way}: {outcomes:?}");
        assert_eq!(broker.count(TOPIC_SETTINGS), 1, "{way}");
    }
}

/// Sends a first batch to a broker that takes 500 ms, beside one that answers the question sooner.
async fn send_beside(way: &str, settings: &'static str, other: Reply) -> (Vec<bool>, [Scripted; 2]) {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let first = network.peer("a:1", move |request, _| match request.code().0 {
        TOPIC_SETTINGS => Reply::Body(MS, "{}"),
        _ => other,
    });
    let slow = network.peer("b:1", move |request, number| match compacted(request, number) {
        _ if request.code().0 == TOPIC_SETTINGS => Reply::Body(5 * MS, settings),
        Reply::Answer(_, code, remark) if settings != "{}" => Reply::Answer(500 * MS, code, remark),
        _ => Reply::Stored(500 * MS, 0),
    });
    let outcomes = send_list(&producer(&network), way, &messages("0 1 2 3")).await;
    (Vec::from_iter(outcomes.iter().map(Result::is_ok)), [first, slow])
}

#[tokio::test(start_paused = true)]
async fn the_rest_does_not_leave_its_head_for_the_broker_that_answers_first() {
    let mut counts = Vec::new();
    // Each new producer begins at a random broker.
    for way in [UNORDERED; 4].concat() {
        let (stored, [silent, _]) = send_beside(way, "{}", Reply::Silence).await;
        assert_eq!(stored, [true; 4], "{way}");
        counts.push(silent.count(SEND));
    }
    assert!(counts.contains(&0) && !counts.contains(&1), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_has_reported_compaction_gets_no_batch_on_the_word_of_another() {
    for way in [UNORDERED; 4].concat() {
        let busy = Reply::Answer(200 * MS, 2, "busy");
        let (stored, _) = send_beside(way, r#"{"attributes":{"cleanup.policy":"COMPACTION"}}"#, busy).await;
        assert_eq!(stored, [false; 4], "{way}");
    }
}

/// Sends two messages without keys to each of the `topics`, and returns how many of the lists were divided.
async fn divided_lists(producer: &Producer, topics: Range<usize>) -> usize {
    let mut divided = 0;
    for topic in topics {
        let messages = ["0", "1"].map(|body| Message::new(format!("topic-{topic}"), body));
        let sent = producer.send_batches(&messages, BatchLimits::default(), SendOptions::default()).await;
        divided += sent.expect("valid messages").len() - 1;
    }
    divided
}

#[tokio::test(start_paused = true)]
async fn a_producer_whose_topics_come_and_go_forgets_the_unused_ones() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    network.always("a:1", STORED);
    let producer = producer(&network);
    assert_eq!(divided_lists(&producer, 0..10).await, 10);
    sleep(70 * MINUTE).await;
    assert_eq!(divided_lists(&producer, 10..260).await, 250);
    assert_eq!(divided_lists(&producer, 0..10).await, 10);
}

#[tokio::test(start_paused = true)]
async fn a_producer_forgets_neither_its_usual_topics_nor_those_in_recent_use() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    network.always("a:1", STORED);
    let producer = producer(&network);
    assert_eq!(divided_lists(&producer, 0..256).await, 256);
    sleep(70 * MINUTE).await;
    assert_eq!(divided_lists(&producer, 0..256).await, 0);
    sleep(30 * MINUTE).await;
    assert_eq!(divided_lists(&producer, 256..260).await, 4);
    assert_eq!(divided_lists(&producer, 0..260).await, 0);
}
