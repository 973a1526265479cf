//! Brokers that store a message, but report that they have not flushed or replicated it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use rocketmq_client::{
    AutoBatch, Duplicates, Message, ProducerBuilder, SendError, SendOptions, SendStatus, WhenUnreachable,
};
use rocketmq_transport::{
    Certainty::{NotSent, Unknown},
    TransportConfig,
    test_support::LogSink,
};
use tokio::time::{Instant, sleep};

use crate::support::{
    group_brokers::{END_TRANSACTION, text},
    group_network::logged,
    network::{MS, Network, ONE_QUEUE, Reply, SEND, STORED, Scripted, TWO_BROKERS, answer, message},
    sweep,
    values::SECOND,
};

/// Adds broker a, which responds after `delay` with a status that can be changed.
fn broker(network: &Network, delay: Duration, code: i32) -> (Scripted, Arc<AtomicI32>) {
    let status = Arc::new(AtomicI32::new(code));
    let current = status.clone();
    (network.peer("a:1", move |_, _| Reply::Stored(delay, current.load(Relaxed))), status)
}

/// A message for broker a of [`TWO_BROKERS`].
fn keyed() -> Message {
    message().with_sharding_key("0").expect("a valid key")
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_send_moves_to_a_healthy_broker_and_leaves_few_copies() {
    for (code, event) in
        sweep::cases([(10, "not_flushing"), (11, "not_replicating"), (12, "not_replicating")])
    {
        for kind in ["send", "auto_batch", "submit", "send_batch"] {
            let (network, log) = (Network::default(), LogSink::install());
            network.name_server(TWO_BROKERS);
            let (faulty, status) = broker(&network, MS, code);
            network.always("b:1", STORED);
            let builder = network.producer();
            let builder =
                if kind == "auto_batch" { builder.auto_batch(AutoBatch::default()) } else { builder };
            let producer = builder.build().unwrap();
            let send = async || {
                sleep(100 * MS).await;
                match kind {
                    "submit" => producer.submit(message()).await.unwrap().await.unwrap().queue().clone(),
                    "send_batch" => {
                        let batch = [message(), message()];
                        producer.send_batch(&batch, SendOptions::default()).await.unwrap().queue().clone()
                    }
                    _ => producer.send(message()).await.unwrap().queue().clone(),
                }
            };
            for _ in 0..100 {
                assert_eq!(send().await.broker(), "b", "{code}, {kind}");
            }
            assert!((1..=3).contains(&faulty.count(SEND)) && logged(&log, event), "{code}, {kind}");
            status.store(0, Relaxed);
            sleep(30 * SECOND).await;
            assert_ne!(send().await.broker(), send().await.broker(), "{code}, {kind}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_that_cannot_move_says_that_the_master_has_the_message_and_what_is_missing() {
    for (code, missing) in [(10, "disk"), (11, "no replica was available"), (12, "no replica confirmed")] {
        for (duplicates, is_keyed) in [(Duplicates::Allow, true), (Duplicates::Forbid, false)] {
            let network = Network::default();
            network.name_server(TWO_BROKERS);
            let brokers = network.brokers([Reply::Stored(MS, code), STORED]);
            let producer = network.producer().duplicates(duplicates).build().unwrap();
            let error = producer.send(if is_keyed { keyed() } else { message() }).await.unwrap_err();
            assert_eq!((error.code_id(), error.certainty()), ("RMQ-C28", Unknown), "{error}");
            let text = error.kind().to_string();
            assert!(text.contains("the master has the message") && text.contains(missing), "{error}");
            assert_eq!(brokers.iter().map(|broker| broker.count(SEND)).sum::<usize>(), 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sends_that_cannot_move_wait_while_one_at_a_time_finds_out_whether_the_replica_is_back() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    let (broker, status) = broker(&network, 10 * MS, 11);
    let producer = network.producer().build().unwrap();
    producer.send(message()).await.unwrap_err();
    let sends = || join_all((0..100).map(|_| producer.send(message())));
    let errors = Vec::from_iter(sends().await.into_iter().map(Result::unwrap_err));
    let count = |outcome| errors.iter().filter(|it| (it.code_id(), it.certainty()) == outcome).count();
    let copies = count(("RMQ-C28", Unknown));
    assert!((1..=5).contains(&copies), "{copies}");
    assert_eq!((broker.count(SEND), count(("RMQ-C29", NotSent))), (1 + copies, 100 - copies));
    assert_eq!(broker.max_in_flight(), 1);
    assert_eq!(producer.send_oneway(message()).await.unwrap().stage_clock().elapsed(), Duration::ZERO);

    // A cancelled probe makes way for the next one.
    sleep(SECOND).await;
    tokio::time::timeout(MS, producer.send(message())).await.unwrap_err();
    status.store(0, Relaxed);
    for sent in sends().await {
        assert!(sent.unwrap().elapsed() <= SECOND + 20 * MS);
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_sends_follow_a_new_master() {
    let network = Network::default();
    let (_, routes) = network.changing_name_server(Reply::Body(Duration::ZERO, ONE_QUEUE));
    let (old, _) = broker(&network, MS, 11);
    let producer = network.producer().timeout(10 * SECOND).build().unwrap();
    producer.send(keyed()).await.unwrap_err();
    network.remove("a:1");
    old.cut();
    network.always("a:2", STORED);
    routes.set(Reply::Body(Duration::ZERO, ONE_QUEUE.replace("a:1", "a:2").leak()));
    for sent in join_all((0..10).map(|_| producer.send(keyed()))).await {
        assert!(sent.unwrap().elapsed() < 2 * SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_status_that_arrives_after_the_timeout_also_holds_sends_back() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    let (broker, _) = broker(&network, 3_001 * MS, 12);
    let producer = network.producer().build().unwrap();
    producer.send(keyed()).await.unwrap_err();
    sleep(10 * MS).await;
    let sends = join_all((0..20).map(|_| producer.send(keyed()))).await;
    assert_eq!(sends.iter().filter(|sent| sent.as_ref().unwrap_err().certainty() == NotSent).count(), 19);
    assert_eq!(broker.count(SEND), 2);
}

#[tokio::test(start_paused = true)]
async fn submitted_messages_fail_and_pause_their_key_even_if_the_status_is_late() {
    for delay in [MS, 2_800 * MS] {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let replies = [Reply::Stored(SECOND, 0), Reply::Stored(delay, 12)];
        network.peer("a:1", move |_, number| replies[number.min(1)]);
        let producer = network.producer().build().unwrap();
        let mut pending = Vec::new();
        // The last two share a request, whose late response arrives between their deadlines.
        for (pause, key) in [(0, "first"), (10, "second"), (900, "third")] {
            sleep(pause * MS).await;
            pending.push(producer.submit(message().with_sharding_key(key).unwrap()).await.unwrap());
        }
        let outcomes = join_all(pending).await;
        let certainties = outcomes.iter().map(|sent| sent.as_ref().err().map(SendError::certainty));
        assert_eq!(Vec::from_iter(certainties), [None, Some(Unknown), Some(Unknown)], "{delay:?}");
        producer.flush().await.unwrap_err();
        assert_eq!(producer.paused_keys().len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_half_message_is_rolled_back_before_the_retry_and_also_without_one() {
    for duplicates in [Duplicates::Allow, Duplicates::Forbid] {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let replies = [Reply::Stored(MS, 11), Reply::Stored(MS, 0)];
        let began = Instant::now();
        let script = move |_: &_, _| replies[usize::from(Instant::now() > began)];
        let mut brokers = ["a:1", "b:1"].map(|address| network.peer(address, script));
        let producer = network.producer().duplicates(duplicates).build().unwrap();
        let begun = producer.begin_transaction(message(), SendOptions::default()).await;
        sleep(MS).await;
        brokers.sort_by_key(|broker| broker.times(SEND).first() != Some(&began));
        let [first, second] = brokers;
        let [rollback] = &first.seen(END_TRANSACTION)[..] else { panic!("{duplicates:?}") };
        let fields = ["commitOrRollback", "tranStateTableOffset", "commitLogOffset"];
        assert_eq!(fields.map(|name| text(rollback, name)), ["12", "42", "4096"]);
        assert_eq!(begun.is_ok(), duplicates == Duplicates::Allow);
        if let Ok(transaction) = begun {
            assert!(first.times(END_TRANSACTION) <= second.times(SEND));
            assert_eq!(transaction.receipt().status(), SendStatus::Stored);
            transaction.commit().await.unwrap();
            assert_eq!(text(&second.seen(END_TRANSACTION)[0], "commitOrRollback"), "8");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sends_that_wait_for_a_replica_leave_half_of_the_memory_to_others() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    broker(&network, MS, 11);
    network.always("b:1", STORED);
    let mut config = TransportConfig::default();
    config.client_limit.bytes = 64 << 20;
    let producer = network.producer().transport(config).build().unwrap();
    producer.send(keyed()).await.unwrap_err();
    let large = Message::new("orders", vec![0; 128 << 10]);
    let other = async {
        sleep(MS).await;
        producer.send(large.clone()).await.unwrap();
    };
    let waiting = (0..512).map(|_| producer.send(large.clone().with_sharding_key("0").unwrap()));
    let errors = tokio::join!(join_all(waiting), other).0.into_iter().map(Result::unwrap_err);
    let at_once = errors.filter(|error| error.elapsed().is_zero());
    assert_eq!(Vec::from_iter(at_once.map(|it| (it.code_id(), it.certainty()))), [("RMQ-C29", NotSent); 256]);
}

#[tokio::test(start_paused = true)]
async fn sends_that_do_not_wait_for_outages_wait_for_the_probe_in_flight() {
    let settings: [fn(ProducerBuilder) -> _; 2] =
        [|it| it.when_unreachable(WhenUnreachable::Fail), |it| it.attempts(1)];
    for settings in settings {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let (broker, status) = broker(&network, 10 * MS, 11);
        let producer = settings(network.producer()).build().unwrap();
        producer.send(keyed()).await.unwrap_err();
        assert_eq!(producer.send(keyed()).await.unwrap_err().elapsed(), Duration::ZERO);
        let burst = async || {
            sleep(60 * SECOND).await;
            join_all((0..20).map(|_| producer.send(keyed()))).await
        };
        for sent in burst().await {
            assert!(sent.unwrap_err().elapsed() <= 10 * MS);
        }
        assert_eq!(broker.count(SEND), 2);
        status.store(0, Relaxed);
        for sent in burst().await {
            sent.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_that_could_not_be_retried_probes_only_without_another_broker() {
    let settings: [fn(ProducerBuilder) -> _; 2] =
        [|it| it.duplicates(Duplicates::Forbid), |it| it.attempts(1)];
    for settings in settings {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let (_, status) = broker(&network, MS, 11);
        let healthy = network.always("b:1", STORED);
        let producer = settings(network.producer()).build().unwrap();
        producer.send(keyed()).await.unwrap_err();
        for _ in 0..100 {
            sleep(SECOND).await;
            assert_eq!(producer.send(message()).await.unwrap().broker(), "b");
        }
        status.store(0, Relaxed);
        network.remove("b:1");
        healthy.cut();
        // This send may have to find out that the other broker is gone.
        sleep(SECOND).await;
        drop(producer.send(message()).await);
        for _ in 0..4 {
            assert_eq!(producer.send(message()).await.unwrap().broker(), "a");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_send_that_could_not_be_retried_probes_if_the_other_broker_refuses() {
    let settings: [fn(ProducerBuilder) -> _; 2] =
        [|it| it.duplicates(Duplicates::Forbid), |it| it.attempts(1)];
    for settings in settings {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let (_, status) = broker(&network, MS, 11);
        network.always("b:1", answer(14, "the disk is full"));
        let producer = settings(network.producer()).build().unwrap();
        producer.send(keyed()).await.unwrap_err();
        status.store(0, Relaxed);
        sleep(60 * SECOND).await;
        // With one attempt, this send only finds out that the other broker refuses.
        drop(producer.send(message()).await);
        for _ in 0..4 {
            assert_eq!(producer.send(message()).await.unwrap().broker(), "a");
        }
    }
}
