//! A broker refuses a single message without keys for a compacted topic. Within a batch, it confirms such a
//! message and never delivers it.

use std::ops::Range;

use rocketmq_client::{AutoBatch, BatchLimits, Message, Producer, SendOptions};
use rocketmq_transport::{Command, Limit};
use tokio::time::{Instant, sleep};

use crate::{
    producer::{
        durability_probes::{WAYS, send_list},
        ordered_sends::requests,
    },
    support::{
        network::{MS, Network, ONE_QUEUE, Reply, SEND, STORED, TOPIC_SETTINGS, TWO_BROKERS, answer},
        values::MINUTE,
    },
};

/// The ways in which messages have no order to keep.
pub(crate) const UNORDERED: [&str; 2] = ["submit", "auto_batch"];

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
async fn any_other_topic_has_only_its_first_batch_without_keys_divided() {
    for way in WAYS {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let broker = network.always("a:1", STORED);
        let producer = producer(&network);
        for words in ["k0 k1 k2", "0 1 2", "3 4 5"] {
            assert!(send_list(&producer, way, &messages(words)).await.iter().all(Result::is_ok));
        }
        let first: &[&str] = if UNORDERED.contains(&way) { &["0", "1", "2"] } else { &["0", "1 2"] };
        assert_eq!(requests(&broker), [&["k0 k1 k2"], first, &["3 4 5"]].concat(), "{way}");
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
        send_list(&producer, way, &messages("0 1")).await;
        let first_requests = healthy.count(SEND);
        for _ in 0..4 {
            let outcomes = send_list(&producer, way, &messages("0 1 2 3 4 5 6 7 8 9")).await;
            assert!(outcomes.iter().all(Result::is_ok), "{way}");
        }
        assert!(healthy.count(SEND) - first_requests <= 8, "{way}: {:?}", requests(&healthy));
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_broker_gets_no_message_of_a_first_batch_more_often_than_attempts_allows() {
    for way in UNORDERED {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let broker = network.always("a:1", answer(2, "busy"));
        let producer = network.producer().auto_batch(AutoBatch::default()).attempts(1).build().unwrap();
        for outcome in send_list(&producer, way, &messages("0 1 2 3")).await {
            assert!(outcome.unwrap_err().to_string().contains("busy"), "{way}");
        }
        let mut requests = requests(&broker);
        requests.sort();
        assert_eq!(requests, ["0", "1", "2", "3"], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_is_hedged_to_a_broker_that_has_had_no_message_yet() {
    for way in &WAYS[1..] {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let brokers = ["a:1", "b:1"].map(|address| network.always(address, STORED));
        let (producer, messages) = (producer(&network), messages("0 1 2"));
        send_list(&producer, way, &messages[..1]).await;
        // The next turn is the other broker's. A message with a key uses it up.
        let used = brokers.iter().find(|broker| broker.count(SEND) == 1).unwrap();
        producer.send(messages[0].clone().with_keys(["key"])).await.unwrap();
        assert_eq!(used.count(SEND), 1);
        used.freeze();
        let began = Instant::now();
        assert!(send_list(&producer, way, &messages).await.iter().all(Result::is_ok), "{way}");
        assert!(began.elapsed() > 100 * MS, "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_is_divided_only_once_however_many_slow_brokers_there_are() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let brokers = network.brokers([Reply::Stored(1_400 * MS, 0)]);
    let outcomes = send_list(&producer(&network), "send_batches", &messages("0 1 2 3 4")).await;
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(brokers.iter().map(|broker| broker.count(SEND)).sum::<usize>(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_slow_compacted_topic_gets_no_batch_without_keys_whatever_max_in_flight_is() {
    for (way, permits) in WAYS.into_iter().flat_map(|way| [(way, 1), (way, 2), (way, 100)]) {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let broker = network.always("a:1", Reply::Answer(500 * MS, 13, "Required message key is missing"));
        let producer = network.producer().max_in_flight(Limit { requests: permits, bytes: 1 << 20 });
        let producer = producer.auto_batch(AutoBatch::default()).build().unwrap();
        for _ in 0..3 {
            for outcome in send_list(&producer, way, &messages("0 1 2 3")).await {
                assert!(outcome.unwrap_err().to_string().contains("key is missing"), "{way} with {permits}");
            }
        }
        assert!(requests(&broker).iter().all(|request| !request.contains(' ')), "{way} with {permits}");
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
async fn a_broker_that_has_refused_a_single_message_gets_no_retry_on_the_word_of_another() {
    for way in &WAYS[1..] {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        network.peer("a:1", |request, _| if request.body() == b"0" { STORED } else { answer(2, "busy") });
        let refusing = network.peer("b:1", compacted);
        let producer = producer(&network);
        for words in ["0", "0"] {
            send_list(&producer, way, &messages(words)).await;
        }
        for _ in 0..4 {
            assert!(send_list(&producer, way, &messages("1 2 3")).await.iter().all(Result::is_err), "{way}");
        }
        assert!(requests(&refusing).iter().all(|request| !request.contains(' ')), "{way}");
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
