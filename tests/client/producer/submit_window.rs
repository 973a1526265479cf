//! `submit` accepts what the brokers can store in time.

use std::{future::poll_fn, iter::once, pin::pin, sync::Arc, time::Duration};

use futures_util::future::join_all;
use rocketmq_client::{AutoBatch, Delay, Message, Producer, ProducerBuilder};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    producer::ordered_sends::{batches_of, broker},
    support::{
        link::Link,
        network::{MS, Network, Reply, STORED, TWO_BROKERS},
        sweep,
        values::SECOND,
    },
};

/// A route with 64 queues at broker a (`a:1`).
const MANY_QUEUES: &str = r#"{"brokerDatas":[{"brokerName":"a","brokerAddrs":{"0":"a:1"}}],
    "queueDatas":[{"brokerName":"a","perm":6,"readQueueNums":64,"writeQueueNums":64}]}"#;

/// A producer behind a link to a broker with many queues.
fn linked(round_trip: Duration) -> (Link, ProducerBuilder) {
    let network = Network::default();
    network.name_server(MANY_QUEUES);
    network.always("a:1", STORED);
    let link = Link::new(network.clone(), round_trip);
    (link.clone(), network.producer().connector(Arc::new(link)))
}

/// Messages with one of `keys` keys each, or none.
fn lines(count: usize, bytes: usize, keys: usize) -> impl Iterator<Item = Message> {
    let message = Message::new("lines", vec![b'x'; bytes]);
    (0..count).map(move |number| match number.checked_rem(keys) {
        Some(key) => message.clone().with_sharding_key(key.to_string()).expect("a valid key"),
        None => message.clone(),
    })
}

/// Submits the messages as the manual's `import` does, and asserts that all are stored. Returns the time.
async fn import(producer: &Producer, messages: impl Iterator<Item = Message>) -> Duration {
    let began = Instant::now();
    for message in messages {
        drop(producer.submit(message).await.unwrap_or_else(|error| panic!("{error}")));
    }
    producer.flush().await.unwrap_or_else(|error| panic!("{error}"));
    began.elapsed()
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_import_waits_for_a_slow_link_and_uses_all_of_it() {
    for (bandwidth, count, bytes) in
        sweep::cases([(1_000_000, 2_000, 10_000), (100_000, 200, 10_000), (1_000_000, 8, 2_000_000)])
    {
        for keys in [0, 1, 1_000] {
            let (link, producer) = linked(10 * MS);
            link.set_bandwidth(bandwidth);
            let time = import(&producer.build().unwrap(), lines(count, bytes, keys)).await;
            let least = (count * bytes) as f64 / f64::from(bandwidth);
            assert!(time.as_secs_f64() < 1.2 * least, "{time:?} at {bandwidth} B/s with {keys} keys");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_window_follows_a_link_that_becomes_slower_and_is_small_again_after_a_pause() {
    let (link, producer) = linked(10 * MS);
    let producer = producer.build().unwrap();
    link.set_bandwidth(6_000_000);
    let slow_down = async {
        sleep(2 * SECOND).await;
        link.set_bandwidth(2_000_000);
    };
    tokio::join!(import(&producer, lines(2_500, 10_000, 0)), slow_down);
    sleep(SECOND).await;
    link.set_bandwidth(100_000);
    import(&producer, lines(100, 10_000, 0)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_hot_key_gets_no_more_than_its_queue_can_store_in_time() {
    let producer = linked(100 * MS).1.build().unwrap();
    import(&producer, lines(3_000, 10_000, 1_000).chain(lines(1_000, 10_000, 1))).await;
    let delayed = lines(200, 10, 1).map(|message| message.with_delay(Delay::Level(1)));
    import(&producer, delayed).await;
}

#[tokio::test(start_paused = true)]
async fn the_window_doubles_with_each_round_trip_of_a_fast_link() {
    let producer = linked(100 * MS).1.build().unwrap();
    let time = import(&producer, lines(1_000, 10_000, 0)).await;
    assert!(time <= 1_100 * MS, "{time:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn concurrent_callers_all_get_their_turn_and_one_that_gives_up_holds_nobody() {
    let (link, producer) = linked(10 * MS);
    let producer = producer.build().unwrap();
    link.set_bandwidth(1_000_000);
    let small = join_all((0..20).map(|_| import(&producer, lines(50, 10_000, 0))));
    let large = async {
        sleep(SECOND).await;
        let mut large = lines(2, 1_000_000, 0);
        timeout(MS, producer.submit(large.next().unwrap())).await.unwrap_err();
        import(&producer, large).await
    };
    let (_, waited) = tokio::join!(small, large);
    assert!(waited < 3 * SECOND, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_busy_topic_lets_the_large_message_of_another_take_its_turn() {
    let (link, producer) = linked(10 * MS);
    let producer = producer.build().unwrap();
    link.set_bandwidth(1_000_000);
    let large = async {
        sleep(SECOND).await;
        import(&producer, once(Message::new("uploads", vec![0; 1_000_000]))).await
    };
    let (_, waited) = tokio::join!(import(&producer, lines(600, 10_000, 0)), large);
    assert!(waited < 2 * SECOND, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn beside_a_full_window_a_few_topics_get_a_small_share_each() {
    let network = Network::default();
    network.name_server(MANY_QUEUES);
    network.always("a:1", Reply::Silence);
    // The window holds 96 KiB. The reserve holds 48 KiB, of which a topic may use 12 KiB.
    let producer = network.producer().timeout(3 * SECOND).build().unwrap();
    let is_accepted = async |topic, bytes| {
        let submit = producer.submit(Message::new(topic, vec![0; bytes]));
        timeout(10 * MS, submit).await.map(Result::unwrap).is_ok()
    };
    assert!(is_accepted("stuck", 100_000).await);
    assert!(!is_accepted("a", 20_000).await, "it exceeds a share");
    for topic in ["a", "b", "c", "d"] {
        assert!(is_accepted(topic, 10_000).await, "{topic}");
        assert!(!is_accepted(topic, 10_000).await, "{topic} has used its share");
    }
    assert!(!is_accepted("e", 10_000).await, "the reserve is used up");
}

#[tokio::test(start_paused = true)]
async fn a_batch_does_not_wait_for_its_delay_while_the_window_is_full() {
    let mut limits = AutoBatch::default();
    (limits.max_delay, limits.max_bytes) = (SECOND, 1 << 20);
    let producer = linked(10 * MS).1.auto_batch(limits).build().unwrap();
    let time = import(&producer, lines(500, 10_000, 0)).await;
    assert!(time < SECOND / 2, "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_a_broker_that_is_down_do_not_hold_up_the_others() {
    let network = Network::default();
    network.name_server(TWO_BROKERS);
    network.always("a:1", STORED);
    let producer = network.producer().timeout(60 * SECOND).build().unwrap();
    let keyed = |key| Message::new("lines", vec![0; 100_000]).with_sharding_key(key).unwrap();
    let (healthy, stuck) = ("b", "a");
    assert_eq!(producer.submit(keyed(healthy)).await.unwrap().await.unwrap().broker(), "a");
    let fill = async {
        loop {
            drop(producer.submit(keyed(stuck)).await.unwrap());
            sleep(10 * MS).await;
        }
    };
    timeout(5 * SECOND, fill).await.unwrap_err();
    let receipt = timeout(SECOND, async { producer.submit(keyed(healthy)).await?.await }).await;
    receipt.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_message_waits_for_only_one_request_of_its_queue() {
    let (network, _broker) = broker(|_, _| Reply::Stored(900 * MS, 0));
    let producer = network.producer().auto_batch(batches_of(1)).build().unwrap();
    let mut pending = Vec::new();
    for message in lines(4, 10, 1) {
        pending.push(producer.submit(message.with_keys(["k"])).await.unwrap());
    }
    let outcomes = join_all(pending).await.into_iter().map(|sent| sent.unwrap().elapsed().as_millis());
    assert_eq!(Vec::from_iter(outcomes), [900, 1_800, 1_800, 1_800]);
}

/// Paused time does not advance while a task computes, so a spinning caller is detected by counting its
/// polls.
#[tokio::test(start_paused = true)]
async fn a_caller_waits_for_room_while_an_old_route_cannot_be_renewed() {
    for keys in [0, 1] {
        let network = Network::default();
        let (_, reply) = network.changing_name_server(Reply::Body(MS, MANY_QUEUES));
        network.always("a:1", Reply::Stored(10 * MS, 0));
        let producer = network.producer().build().unwrap();
        import(&producer, lines(1, 10, keys)).await;
        sleep(1_000 * SECOND).await;
        reply.set(Reply::Silence);
        let (mut polls, mut import) = (0, pin!(import(&producer, lines(30, 10_000, keys))));
        let time = poll_fn(|context| {
            polls += 1;
            assert!(polls < 100, "it never waits, with {keys} keys");
            import.as_mut().poll(context)
        })
        .await;
        assert!(time < SECOND, "{time:?}");
    }
}
