//! Brokers that are slow or busy, but work.

use std::{sync::Arc, time::Duration};

use rocketmq_client::{Attempt, AutoBatch, Duplicates, Message, Producer, SendError, SendReceipt};
use rocketmq_transport::{
    Certainty, Stage,
    test_support::{Readiness, ScriptedSigner},
};
use tokio::time::{Instant, advance, sleep};

use crate::support::{
    link::Link,
    network::{
        MS, Network, ONE_BROKER, ONE_QUEUE, Reply, SEND, STORED, Scripted, TWO_BROKERS, answer, message,
    },
    sweep,
};

/// Two brokers that share `replies`, and a producer with default settings.
fn cluster<const N: usize>(replies: [Reply; N]) -> (Producer, [Scripted; 2]) {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    (network.producer().build().expect("valid settings"), network.brokers(replies))
}

pub(super) fn requests(brokers: &[Scripted]) -> usize {
    brokers.iter().map(|broker| broker.count(SEND)).sum()
}

/// Begins `count` sends, one every `period`, whatever becomes of the earlier ones.
pub(super) async fn open_loop(
    producer: &Producer,
    message: Message,
    count: usize,
    period: Duration,
) -> Vec<Result<SendReceipt, SendError>> {
    let mut sends = Vec::new();
    for _ in 0..count {
        let producer = producer.clone();
        let message = message.clone();
        sends.push(tokio::spawn(async move { producer.send(message).await }));
        sleep(period).await;
    }
    futures_util::future::try_join_all(sends).await.expect("no send panics")
}

pub(super) fn failures(results: &[Result<SendReceipt, SendError>]) -> Vec<&SendError> {
    results.iter().filter_map(|result| result.as_ref().err()).collect()
}

/// The number and the outcome of each attempt.
fn outline(attempts: &[Attempt]) -> Vec<String> {
    let line = |attempt: &Attempt| match attempt.error().zip(attempt.certainty()) {
        Some((error, certainty)) => format!("{} {} {certainty}", attempt.number(), error.code_id()),
        None => format!("{} stored", attempt.number()),
    };
    attempts.iter().map(line).collect()
}

#[tokio::test(start_paused = true)]
async fn two_slow_brokers_confirm_every_message_and_store_it_once() {
    for period in [Duration::ZERO, 33 * MS, 500 * MS] {
        let (producer, brokers) = cluster([Reply::Stored(2_200 * MS, 0)]);
        let results = open_loop(&producer, message(), 20, period).await;
        assert_eq!((failures(&results).len(), requests(&brokers)), (0, 20), "{period:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn sends_one_after_the_other_need_one_copy_to_learn_that_both_brokers_are_slow() {
    let (producer, brokers) = cluster([Reply::Stored(2_200 * MS, 0)]);
    for _ in 0..20 {
        assert_eq!(producer.send(message()).await.unwrap().elapsed(), 2_200 * MS);
    }
    assert_eq!(requests(&brokers), 21);
}

#[tokio::test(start_paused = true)]
async fn brokers_that_freeze_together_get_no_second_copies() {
    let (producer, brokers) = cluster([STORED]);
    let freeze = async {
        sleep(1_000 * MS).await;
        brokers.iter().for_each(Scripted::freeze);
        sleep(2_500 * MS).await;
        brokers[0].thaw();
        sleep(150 * MS).await;
        brokers[1].thaw();
    };
    let (results, ()) = tokio::join!(open_loop(&producer, message(), 150, 33 * MS), freeze);
    assert_eq!((failures(&results).len(), requests(&brokers)), (0, 150));
}

#[tokio::test(start_paused = true)]
async fn sends_are_hedged_if_only_one_of_two_frozen_brokers_recovers() {
    let (producer, brokers) = cluster([STORED]);
    let freeze = async {
        sleep(1_000 * MS).await;
        brokers.iter().for_each(Scripted::freeze);
        sleep(2_100 * MS).await;
        brokers[0].thaw();
    };
    let (results, ()) = tokio::join!(open_loop(&producer, message(), 150, 33 * MS), freeze);
    assert_eq!(failures(&results).len(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_first_confirmation_wins_and_every_attempt_is_listed() {
    let stored = |ms| Reply::Stored(ms * MS, 0);
    let rejected = |ms| Reply::Answer(ms * MS, 13, "illegal");
    for (first, second, elapsed, attempts) in [
        (stored(2_500), stored(100), 2_100, ["1 RMQ-T01 Unknown", "2 stored"]),
        (stored(2_500), stored(900), 2_500, ["2 RMQ-C26 Unknown", "1 stored"]),
        (stored(2_500), rejected(100), 2_500, ["2 RMQ-C08 Refused", "1 stored"]),
        (rejected(2_100), stored(900), 2_900, ["1 RMQ-C08 Refused", "2 stored"]),
        (Reply::Silence, rejected(100), 3_000, ["2 RMQ-C08 Refused", "1 RMQ-T01 Unknown"]),
        (Reply::Silence, Reply::Silence, 3_000, ["1 RMQ-T01 Unknown", "2 RMQ-T01 Unknown"]),
    ] {
        let (producer, _) = cluster([first, second]);
        let began = Instant::now();
        let (listed, clock) = match producer.send(message()).await {
            Ok(receipt) => {
                assert_eq!(receipt.broker(), receipt.attempts()[1].broker());
                (outline(receipt.attempts()), receipt.elapsed())
            }
            Err(error) => {
                assert_eq!(error.certainty(), Certainty::Unknown);
                (outline(error.attempts()), error.elapsed())
            }
        };
        assert_eq!(listed, attempts);
        assert_eq!((clock, began.elapsed()), (elapsed * MS, elapsed * MS), "{attempts:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_further_attempt_that_has_not_started_is_withdrawn() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.always("a:1", Reply::Stored(2_200 * MS, 0));
    network.blackhole("b:1");
    // The first broker is drawn at random.
    let mut receipts = Vec::new();
    for _ in 0..8 {
        receipts.extend(network.producer().build().unwrap().send(message()).await);
    }
    assert!(!receipts.is_empty());
    for receipt in receipts {
        assert_eq!(outline(receipt.attempts()), ["2 RMQ-C26 NotSent", "1 stored"]);
        assert_eq!(receipt.attempts()[0].stage(), Stage::Connect);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_full_link_carries_only_what_can_be_confirmed_and_recovers() {
    for route in sweep::cases([ONE_BROKER, TWO_BROKERS]) {
        let network = Network::default();
        network.name_server(route);
        let brokers = network.brokers([STORED]);
        let link = Link::new(network.clone(), 2 * MS);
        // 150 messages a second. They are large, so that few fit into the sockets of the link.
        link.set_upstream(150 << 16);
        let large = Message::new("orders", vec![7; 1 << 16]);
        let producer = network.producer().connector(Arc::new(link)).build().unwrap();
        let after_burst = async {
            sleep(5_000 * MS).await;
            open_loop(&producer, large.clone(), 1_200, 10 * MS).await
        };
        let watch_health = async {
            for _ in 0..100 {
                sleep(100 * MS).await;
                assert!(format!("{producer:?}").contains("asked_last: []"), "brokers respond: {producer:?}");
            }
        };
        let (mut results, later, ()) =
            tokio::join!(open_loop(&producer, large.clone(), 1_250, 4 * MS), after_burst, watch_health);
        results.extend(later);
        let failed = failures(&results);
        // The burst has 500 too many, and the link carries 350 of them within 2.3 s.
        assert!((1..=150).contains(&failed.len()), "{}", failed.len());
        assert!(failed.iter().all(|error| error.certainty() == Certainty::NotSent), "{failed:?}");
        assert_eq!(requests(&brokers), results.len() - failed.len());
        assert!(results.pop().unwrap().unwrap().elapsed() < 50 * MS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stall_of_the_client_causes_no_duplicate() {
    let (producer, brokers) = cluster([Reply::Stored(5 * MS, 0)]);
    for _ in 0..5 {
        let stall = async {
            sleep(MS).await;
            advance(2_300 * MS).await;
        };
        let (sent, ()) = tokio::join!(producer.send(message()), stall);
        assert_eq!(outline(sent.unwrap().attempts()), ["1 stored"]);
    }
    assert_eq!(requests(&brokers), 5);
}

/// A network whose only broker refuses sends with `status` for `time`.
fn busy_for(time: Duration, status: i32) -> Network {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    let until = Instant::now() + time;
    network.peer("a:1", move |_, _| if Instant::now() < until { answer(status, "busy") } else { STORED });
    network
}

#[tokio::test(start_paused = true)]
async fn sends_wait_for_the_only_broker_while_it_is_busy() {
    for (time, status) in
        sweep::cases([(1_000 * MS, 2), (2_900 * MS, 2), (2_900 * MS, 14), (2_900 * MS, 215)])
    {
        let producer = busy_for(time, status).producer().duplicates(Duplicates::Forbid).build().unwrap();
        let results = open_loop(&producer, message(), 100, 10 * MS).await;
        assert_eq!(failures(&results).len(), 0, "{time:?} {status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_second_pauses_no_key() {
    submit_steadily(&busy_for(1_000 * MS, 2).producer().build().unwrap(), 300).await;
}

/// Submits 100 messages a second with one key. All must be confirmed.
async fn submit_steadily(producer: &Producer, count: usize) {
    let keyed = message().with_sharding_key("customer-17").expect("a valid key");
    let mut pending = Vec::new();
    for _ in 0..count {
        pending.push(producer.submit(keyed.clone()).await.expect("the key is not paused"));
        sleep(10 * MS).await;
    }
    for sent in pending {
        sent.await.expect("the broker answers in time");
    }
}

#[tokio::test(start_paused = true)]
async fn brokers_that_stay_busy_get_few_requests_and_are_named_at_the_deadline() {
    for refused_after in sweep::cases([Duration::ZERO, 200 * MS]) {
        let (producer, brokers) = cluster([Reply::Answer(refused_after, 2, "busy")]);
        let results = open_loop(&producer, message(), 100, 10 * MS).await;
        for error in results.into_iter().map(Result::unwrap_err) {
            assert_eq!((error.code_id(), error.certainty()), ("RMQ-C08", Certainty::Refused), "{error}");
            assert!(error.elapsed() >= 2_948 * MS, "{error}");
        }
        assert!(requests(&brokers) <= 900, "{}", requests(&brokers));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slower_broker_gets_few_sends_and_a_more_distant_one_its_share() {
    for (latency, share) in sweep::cases([(300 * MS, 1..=125), (20 * MS, 500..=500)]) {
        let network = Network::default();
        network.name_server(TWO_BROKERS);
        let slower = network.always("a:1", Reply::Stored(latency, 0));
        network.always("b:1", Reply::Stored(MS, 0));
        open_loop(&network.producer().build().unwrap(), message(), 1_000, 10 * MS).await;
        assert!(share.contains(&slower.count(SEND)), "{latency:?}: {}", slower.count(SEND));
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_for_the_only_broker_is_not_lost_with_a_forgotten_connection() {
    for timeout in [3_000 * MS, 500 * MS] {
        let network = Network::default();
        network.name_server(ONE_BROKER);
        let old = network.always("a:1", STORED);
        let producer = network.producer().timeout(timeout).build().unwrap();
        producer.send(message()).await.unwrap();
        // A load balancer silently drops the connection while the whole process is stalled.
        old.freeze();
        network.always("a:1", STORED);
        advance(Duration::from_secs(60)).await;
        assert_eq!(outline(producer.send(message()).await.unwrap().attempts()), ["1 stored"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_signature_is_not_given_up_for_another_broker() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.brokers([STORED]);
    let signer = Arc::new(ScriptedSigner::new(Readiness::Ready));
    let producer = network.producer().signer(signer.clone()).build().unwrap();
    producer.send(message()).await.unwrap();
    signer.set(Readiness::Hold);
    let sign = async {
        sleep(2_200 * MS).await;
        signer.set(Readiness::Ready);
    };
    let (sent, ()) = tokio::join!(producer.send(message()), sign);
    assert_eq!(outline(sent.unwrap().attempts()), ["1 stored"]);
}

#[tokio::test(start_paused = true)]
async fn the_queue_of_a_key_keeps_up_with_a_slow_broker() {
    for latency in [500 * MS, 700 * MS] {
        submit_steadily(&cluster([Reply::Stored(latency, 0)]).0, 1_000).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_further_attempt_begins_after_the_shutdown_of_the_producer() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let brokers = network.brokers([Reply::Silence, STORED]);
    // The connections outlive the producer.
    let client = network.client();
    let producer = client.producer("shop").build().unwrap();
    let shut_down = async {
        sleep(100 * MS).await;
        producer.shutdown(100 * MS).await
    };
    let (sent, _) = tokio::join!(producer.send(message()), shut_down);
    assert_eq!(requests(&brokers), 1);
    assert_eq!(sent.unwrap_err().certainty(), Certainty::Unknown);
}

/// The place of each message in its batch, or its certainty, and the milliseconds that it has taken.
fn places(results: &[Result<SendReceipt, SendError>]) -> Vec<(Result<i64, Certainty>, u128)> {
    let place = |result: &Result<SendReceipt, SendError>| match result {
        Ok(receipt) => {
            assert_eq!(outline(receipt.attempts()), ["1 stored"]);
            (Ok(receipt.queue_offset() - 42), receipt.elapsed().as_millis())
        }
        Err(error) => (Err(error.certainty()), error.elapsed().as_millis()),
    };
    results.iter().map(place).collect()
}

#[tokio::test(start_paused = true)]
async fn each_message_of_a_batch_is_heard_until_its_own_deadline() {
    let expired = (Err(Certainty::Unknown), 3_000);
    for (reply, expected) in [
        (Reply::Stored(2_800 * MS, 0), [expired, (Ok(1), 2_950), (Ok(2), 2_850)]),
        (Reply::Stored(2_900 * MS, 0), [expired, expired, (Ok(2), 2_950)]),
        (Reply::Silence, [expired; 3]),
    ] {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let broker = network.always("a:1", reply);
        let mut limits = AutoBatch::default();
        limits.max_delay = 250 * MS;
        let producer = network.producer().auto_batch(limits).build().unwrap();
        assert_eq!(places(&open_loop(&producer, message().with_keys(["k"]), 3, 100 * MS).await), expected);
        assert_eq!(broker.count(SEND), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_newer_message_of_an_expired_batch_is_resent_only_if_attempts_are_left() {
    for attempts in [1, 2] {
        let network = Network::default();
        network.name_server(ONE_QUEUE);
        let [broker, _] = network.brokers([Reply::Silence, STORED]);
        let mut limits = AutoBatch::default();
        limits.max_delay = 250 * MS;
        let producer = network.producer().auto_batch(limits).attempts(attempts).build().unwrap();
        let cut_between_the_deadlines = async {
            sleep(3_010 * MS).await;
            broker.cut();
        };
        let (results, ()) = tokio::join!(
            open_loop(&producer, message().with_keys(["k"]), 2, 200 * MS),
            cut_between_the_deadlines
        );
        assert_eq!([results[0].is_ok(), results[1].is_ok()], [false, attempts == 2]);
        assert_eq!(broker.count(SEND), attempts as usize);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_that_expires_in_a_batch_takes_only_its_own_key_with_it() {
    let network = Network::default();
    network.name_server(ONE_QUEUE);
    network.brokers([Reply::Stored(350 * MS, 0), Reply::Stored(2_800 * MS, 0)]);
    let producer = network.producer().build().unwrap();
    let mut pending = Vec::new();
    // The last three share the second request.
    for key in ["first", "old", "old", "young"] {
        let keyed = message().with_keys(["k"]).with_sharding_key(key).unwrap();
        pending.push(producer.submit(keyed).await.unwrap());
        sleep(100 * MS).await;
    }
    let results = futures_util::future::join_all(pending).await;
    let unknown = Err(Certainty::Unknown);
    assert_eq!(places(&results[1..]), [(unknown, 3_000), (unknown, 2_900), (Ok(2), 2_850)]);
    assert_eq!(Vec::from_iter(producer.paused_keys().iter().map(|it| it.key.to_string())), ["old"]);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_above_twice_the_response_time_is_enough_for_a_key() {
    submit_steadily(&cluster([Reply::Stored(1_490 * MS, 0)]).0, 500).await;
}

#[tokio::test(start_paused = true)]
async fn a_freeze_that_is_shorter_than_the_timeout_pauses_no_key() {
    let (producer, brokers) = cluster([Reply::Stored(MS, 0)]);
    let freeze = async {
        sleep(1_000 * MS).await;
        brokers.iter().for_each(Scripted::freeze);
        sleep(2_500 * MS).await;
        brokers.iter().for_each(Scripted::thaw);
    };
    tokio::join!(submit_steadily(&producer, 500), freeze);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn brokers_that_were_equally_slow_are_all_used_soon_after_they_recover() {
    const FOUR_BROKERS: &str = r#"{"brokerDatas":[
        {"brokerName":"a","brokerAddrs":{0:"a:1"}}, {"brokerName":"b","brokerAddrs":{0:"b:1"}},
        {"brokerName":"c","brokerAddrs":{0:"c:1"}}, {"brokerName":"d","brokerAddrs":{0:"d:1"}}],
        "queueDatas":[
        {"brokerName":"a","perm":6,"writeQueueNums":1}, {"brokerName":"b","perm":6,"writeQueueNums":1},
        {"brokerName":"c","perm":6,"writeQueueNums":1}, {"brokerName":"d","perm":6,"writeQueueNums":1}]}"#;
    let network = Network::default();
    network.name_server(FOUR_BROKERS);
    let recovers = Instant::now() + 15_000 * MS;
    let brokers = [("a:1", 300), ("b:1", 0), ("c:1", 0), ("d:1", 0)].map(|(address, earlier)| {
        let is_slow = move || Instant::now() < recovers - earlier * MS;
        network.peer(address, move |_, _| Reply::Stored(if is_slow() { 1_000 * MS } else { MS }, 0))
    });
    open_loop(&network.producer().build().unwrap(), message(), 20 * 50, 20 * MS).await;
    for broker in brokers {
        let sends = broker.times(SEND).into_iter().filter(|at| *at >= recovers + 3_000 * MS).count();
        assert!(sends >= 20, "{sends} of 100");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_broker_that_stays_slower_than_another_is_tried_less_and_less_often() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    let slow = network.always("a:1", Reply::Stored(1_500 * MS, 0));
    network.always("b:1", Reply::Stored(100 * MS, 0));
    let producer = network.producer().build().unwrap();
    for _ in 0..1_000 {
        producer.send(message()).await.unwrap();
    }
    assert!(slow.count(SEND) <= 10, "{}", slow.count(SEND));
}
