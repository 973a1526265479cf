//! Messages that share a request because they are sent at the same time.

use std::{collections::BTreeSet, iter, time::Duration};

use bytes::Bytes;
use futures_util::{
    future::{join, join_all},
    poll,
};
use rocketmq_client::{
    AutoBatch, EmbeddedBroker, LateOutcome, Message, Producer, Resolution, SendError, SendOptions,
    SendReceipt,
};
use rocketmq_transport::{
    Certainty, Command, RequestDeadline, Stage,
    test_support::{LogSink, steady_clock},
};
use tokio::time::{Instant, sleep};

use crate::support::network::{MS, Network, ONE_BROKER, Reply, SEND, STORED, TWO_BROKERS, answer};

/// A message with a key, so that the first one is not sent alone, as in `keyless_messages.rs`.
pub(crate) fn event(body: impl Into<Bytes>) -> Message {
    Message::new("orders", body).with_keys(["k"])
}

/// Sends a message for each body at the same time.
async fn send_all<const N: usize>(
    producer: &Producer,
    bodies: [&'static str; N],
) -> Vec<Result<SendReceipt, SendError>> {
    join_all(bodies.map(|body| producer.send(event(body)))).await
}

fn is_batch(request: &Command) -> bool {
    request.field("m").is_some_and(|batch| batch == "true")
}

fn contains(request: &Command, text: &str) -> bool {
    request.body().windows(text.len()).any(|part| part == text.as_bytes())
}

#[tokio::test]
async fn messages_that_are_sent_at_the_same_time_share_a_queue_and_each_has_its_own_receipt() {
    steady_clock();
    let broker = EmbeddedBroker::builder().brokers(2).topic("orders", 4).start().await.unwrap();
    let producer = Producer::builder("shop").namesrv(broker.namesrv().as_str());
    let producer = producer.auto_batch(AutoBatch::default()).build().unwrap();
    let messages = (0..50).map(|number| event(number.to_string()).with_tag("fruit"));
    let receipts = join_all(messages.map(|message| producer.send(message))).await;
    let stored = broker.stored("orders");
    assert_eq!(stored.len(), 50);
    for (index, (message, receipt)) in stored.iter().zip(receipts).enumerate() {
        let receipt = receipt.unwrap();
        assert_eq!(message.body, index.to_string().as_bytes());
        assert_eq!(message.unique_key.as_deref(), Some(receipt.message_id()));
        assert_eq!(message.offset_message_id, receipt.offset_message_id());
        assert_eq!((&message.queue, message.queue_offset), (receipt.queue(), receipt.queue_offset()));
        assert_eq!((receipt.queue_offset(), receipt.attempts().len()), (index as i64, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_has_at_most_the_configured_number_of_messages_and_bytes() {
    let mut by_number = AutoBatch::default();
    by_number.max_messages = 2;
    let mut by_size = AutoBatch::default();
    by_size.max_bytes = 150;
    for (limits, requests) in [(AutoBatch::default(), 1), (by_number, 3), (by_size, 3)] {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        let broker = network.always("a:1", STORED);
        let producer = network.producer().auto_batch(limits).build().unwrap();
        let sent = send_all(&producer, ["a", "b", "c", "d", "e"]).await;
        assert!(sent.iter().all(Result::is_ok), "{sent:?}");
        assert_eq!(broker.count(SEND), requests, "{limits:?}");
        for request in broker.seen(SEND) {
            assert!(request.body().len() <= limits.max_bytes);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_waits_for_further_messages_only_if_that_is_configured() {
    let mut patient = AutoBatch::default();
    patient.max_delay = 50 * MS;
    for (limits, requests) in [(AutoBatch::default(), 2), (patient, 1)] {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        let broker = network.always("a:1", STORED);
        let producer = network.producer().auto_batch(limits).build().unwrap();
        let later = async {
            sleep(30 * MS).await;
            producer.send(event("later")).await
        };
        let (first, second) = join(producer.send(event("first")), later).await;
        assert_eq!(broker.count(SEND), requests);
        let (first, second) = (first.unwrap(), second.unwrap());
        assert_eq!((first.elapsed(), second.elapsed()), (limits.max_delay, limits.max_delay * 2 / 5));
        assert_eq!(first.stage_clock().spent(Stage::Admission), Some(limits.max_delay));
    }
}

#[tokio::test(start_paused = true)]
async fn messages_wait_at_most_20_ms_for_the_batches_in_flight() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", Reply::Stored(100 * MS, 0));
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let start = Instant::now();
    join_all((0..10).map(async |number| {
        sleep(number * MS).await;
        producer.send(event("x")).await.unwrap()
    }))
    .await;
    let times = broker.times(SEND).into_iter().map(|at| at - start);
    assert_eq!(times.collect::<Vec<_>>(), [0, 1, 2, 3, 24].map(|after| after * MS));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_send_leaves_its_batch_and_does_not_end_it() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", Reply::Stored(100 * MS, 0));
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let [mut early, mut late, other] =
        ["early", "late", "other"].map(|body| Box::pin(producer.send(event(body))));
    assert!(poll!(&mut early).is_pending() && poll!(&mut late).is_pending());
    drop(early);
    let drop_later = async {
        let _ = tokio::time::timeout(50 * MS, late).await;
    };
    let (receipt, ()) = join(other, drop_later).await;
    assert_eq!(receipt.unwrap().queue_offset(), 43);
    let [request] = &broker.seen(SEND)[..] else { panic!("one request") };
    assert_eq!(["early", "late", "other"].map(|body| contains(request, body)), [false, true, true]);
}

#[tokio::test(start_paused = true)]
async fn a_batch_whose_callers_have_all_dropped_their_sends_is_not_sent() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", STORED);
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let mut sends = ["a", "b"].map(|body| Box::pin(producer.send(event(body))));
    for send in &mut sends {
        assert!(poll!(send).is_pending());
    }
    drop(sends);
    assert!(send_all(&producer, ["c"]).await[0].is_ok());
    let [request] = &broker.seen(SEND)[..] else { panic!("one request") };
    assert_eq!((is_batch(request), request.body()), (false, &b"c"[..]));
}

#[tokio::test(start_paused = true)]
async fn each_message_of_an_unknown_batch_can_be_settled_by_its_own_id() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.peer("a:1", |request, _| match request.code().0 {
        SEND => Reply::Stored(500 * MS, 0),
        _ => Reply::Record(None),
    });
    let producer = network.producer().timeout(200 * MS).attempts(1).auto_batch(AutoBatch::default());
    let producer = producer.build().unwrap();
    let errors: Vec<_> = send_all(&producer, ["a", "bb"]).await.into_iter().map(Result::unwrap_err).collect();
    let ids: BTreeSet<_> = errors.iter().map(SendError::message_id).collect();
    assert_eq!(ids.len(), 2);
    for (index, error) in errors.iter().enumerate() {
        assert_eq!((error.certainty(), error.bytes()), (Certainty::Unknown, index + 1));
        assert_eq!((error.elapsed(), error.budget()), (200 * MS, 200 * MS));
        let resolved = producer.resolve_unknown(error, 100 * MS).await.unwrap();
        assert!(matches!(resolved, Resolution::Stored(_)), "{resolved:?}");
        let outcome = error.late_outcome(Duration::MAX).await;
        let LateOutcome::Stored { location, .. } = outcome else { panic!("{outcome:?}") };
        assert_eq!(location.queue_offset(), 42 + index as i64);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_batch_is_sent_to_another_broker_as_a_whole() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let [a, b] = network.brokers([answer(2, "busy"), STORED]);
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    for sent in send_all(&producer, ["a", "b", "c"]).await {
        assert_eq!(sent.unwrap().attempts().len(), 2);
    }
    assert_eq!((a.count(SEND), b.count(SEND)), (1, 1));
    assert_eq!(a.seen(SEND)[0].body(), b.seen(SEND)[0].body());
}

#[tokio::test(start_paused = true)]
async fn the_messages_of_a_rejected_batch_are_sent_alone() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", |request, _| {
        if is_batch(request) || contains(request, "bad") { answer(13, "illegal") } else { STORED }
    });
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let sent = send_all(&producer, ["good", "bad", "fine"]).await;
    assert_eq!(sent.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true]);
    assert_eq!(broker.count(SEND), 4);
}

#[tokio::test(start_paused = true)]
async fn a_send_that_was_dropped_is_not_repeated_after_the_rejection_of_its_batch() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.peer("a:1", |request, _| match is_batch(request) {
        true => Reply::Answer(100 * MS, 13, "illegal"),
        false => STORED,
    });
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let [dropped, kept] = ["dropped", "kept"].map(|body| producer.send(event(body)));
    let (dropped, kept) = join(tokio::time::timeout(50 * MS, dropped), kept).await;
    assert!(dropped.is_err() && kept.is_ok());
    sleep(100 * MS).await;
    assert_eq!(Vec::from_iter(broker.seen(SEND).iter().map(|it| contains(it, "dropped"))), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn no_message_is_sent_again_alone_if_it_was_rejected_alone_or_its_batch_may_be_stored() {
    for (reply, messages, certainty) in
        [(answer(13, "illegal"), 1, Certainty::Refused), (answer(1, "an exception"), 2, Certainty::Unknown)]
    {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        let broker = network.always("a:1", reply);
        // With a delay, a single message is a batch, too.
        let mut batches = AutoBatch::default();
        batches.max_delay = MS;
        let producer = network.producer().auto_batch(batches).build().unwrap();
        for sent in join_all((0..messages).map(|_| producer.send(event("x")))).await {
            assert_eq!(sent.unwrap_err().certainty(), certainty);
        }
        assert_eq!(broker.count(SEND), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_with_time_left_is_not_sent_again_after_its_batch_got_no_response() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", Reply::Silence);
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let sends = [1_000, 1_090].map(|budget| {
        let mut options = SendOptions::default();
        options.deadline = Some(RequestDeadline::after(budget * MS));
        producer.send_with(event("x"), options)
    });
    for sent in join_all(sends).await {
        assert_eq!(sent.unwrap_err().certainty(), Certainty::Unknown);
    }
    assert_eq!(broker.count(SEND), 1);
}

#[tokio::test(start_paused = true)]
async fn a_message_outlives_an_unsent_batch_that_ends_before_its_deadline() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.blackhole("a:1");
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let sends = [1_000, 1_090, 2_000].map(|budget| {
        let mut options = SendOptions::default();
        options.deadline = Some(RequestDeadline::after(budget * MS));
        producer.send_with(event("x"), options)
    });
    for (sent, budget) in join_all(sends).await.into_iter().zip([1_000, 1_090, 2_000]) {
        let error = sent.unwrap_err();
        assert_eq!((error.certainty(), error.budget()), (Certainty::NotSent, budget * MS));
        assert_eq!(error.elapsed(), budget * MS, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn messages_that_need_a_request_of_their_own_get_one() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", STORED);
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let plain = || event("x");
    let keyed = plain().with_sharding_key("customer-17").unwrap();
    let delayed = plain().with_delay(rocketmq_client::Delay::Level(1));
    let large = event(vec![0; 200_000]);
    let sends = [keyed, delayed, large, plain(), plain()].map(|message| producer.send(message));
    assert!(join_all(sends).await.iter().all(Result::is_ok));
    let batches: Vec<_> = broker.seen(SEND).iter().map(is_batch).collect();
    assert_eq!((batches.len(), batches.iter().filter(|batch| **batch).count()), (4, 1));
}

#[tokio::test(start_paused = true)]
async fn an_invalid_message_does_not_fail_the_others() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", STORED);
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    let sent = send_all(&producer, ["a", "", "b"]).await;
    assert_eq!(sent.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true]);
    assert_eq!(broker.count(SEND), 1);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_messages_of_an_open_batch() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.always("a:1", STORED);
    let mut limits = AutoBatch::default();
    limits.max_delay = 50 * MS;
    let producer = network.producer().auto_batch(limits).build().unwrap();
    let mut sends: Vec<_> = iter::repeat_with(|| Box::pin(producer.send(event("x")))).take(3).collect();
    for send in &mut sends {
        assert!(poll!(send).is_pending());
    }
    let (sent, report) = join(join_all(sends), producer.shutdown(1_000 * MS)).await;
    assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    assert_eq!((report.finished, report.unfinished), (3, 0));
    assert!(send_all(&producer, ["late"]).await[0].is_err());
}

#[tokio::test(start_paused = true)]
async fn a_batch_in_flight_whose_callers_have_all_left_logs_no_failure() {
    let (log, network) = (LogSink::install(), Network::default());
    network.name_server(ONE_BROKER);
    let broker = network.always("a:1", Reply::Stored(100 * MS, 0));
    let producer = network.producer().auto_batch(AutoBatch::default()).build().unwrap();
    tokio::time::timeout(50 * MS, send_all(&producer, ["a", "b"])).await.unwrap_err();
    sleep(100 * MS).await;
    assert_eq!(Vec::from_iter(broker.seen(SEND).iter().map(is_batch)), [true]);
    assert!(log.lines().iter().all(|line| line.level > tracing::Level::WARN), "{:?}", log.lines());
}
