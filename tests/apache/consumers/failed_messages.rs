//! A failed message is redelivered or dead-lettered, even where a broker would lose or refuse a send-back
//! request.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use rocketmq_client::{
    Client, Compression, DeadLetterFilter, GroupConsumer, GroupConsumerBuilder, HandlerError, Message,
    MessageDelivery, MessageFilter, QueuePosition, ReceiveError, ReceivedMessage, ResendMode,
};
use rocketmq_tests::apache::Cluster;
use rocketmq_transport::Certainty;
use serde_json::{Value, json};
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use crate::{
    group::settings::{next, servers, started},
    pop::basics::{self as consumer, PATIENCE, from_start, send},
    support::{
        relay::{client_without_topic_settings, relayed_client},
        rmq,
        setup::{BUDGET, client, client_at, cluster, cluster_for_consumers, cluster_of_version_four, pair},
    },
    topologies::static_topics::move_static_queue,
};

#[tokio::test(flavor = "multi_thread")]
async fn failed_messages_come_again_after_the_number_of_retry_queues_was_raised() {
    let cases = servers("raised").map(async |(cluster, namesrv, name)| {
        let member = member_that_has_run(cluster, namesrv, &name).await;
        fail_once(&member, send(&client(cluster), orders(&name, 1)).await).await;
        set_retry_queues(cluster, &name, 4);
        fail_once(&member, send(&client(cluster), orders(&name, 40)).await).await;
    });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_has_all_of_its_message_in_a_group_whose_retry_queues_were_taken_away() {
    let cases = servers("copied").map(async |(cluster, namesrv, name)| {
        let stored_name = format!("shop%{name}");
        create_topics(cluster, &stored_name);
        set_retry_queues(cluster, &stored_name, 0);
        let client = Client::builder().namesrv(&namesrv.to_string()).namespace("shop").build().unwrap();
        let member = started(member(&client, &name).max_attempts(2)).await;
        // A broker takes this body only if it is compressed.
        let message = Message::new(&*stored_name, vec![b'x'; 5 << 20]).with_tag("paid").with_flag(7);
        let message = message.with_keys(["k1", "k2"]).with_property("colour", "red").unwrap();
        let producer = crate::support::setup::producer(cluster.namesrv())
            .max_message_size(8 << 20)
            .compression(Compression::default());
        producer.build().unwrap().send(message).await.unwrap();

        let first = next(&member).await;
        let original = first.message().clone();
        first.retry_after(SECOND).await.unwrap();
        let second = next(&member).await;
        assert_copy(&second, &original, 2);
        assert_eq!(second.property("RETRY_TOPIC"), Some(&*stored_name));
        second.retry().await.unwrap();
        let direct = Client::builder().namesrv(&cluster.namesrv().to_string()).namespace("shop");
        assert_copy(&dead_letters(&direct.build().unwrap(), &name, 1).await[0], &original, 3);
    });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_never_had_retry_queues_repeats_in_place_and_gets_its_dead_letters() {
    let cases = servers("no-retries").map(async |(cluster, namesrv, name)| {
        cluster.create_topic(&name, 1).unwrap();
        set_retry_queues(cluster, &name, 0);
        cluster.create_topic(&format!("%RETRY%{name}"), 0).unwrap();
        let member = started(member(&client_at(namesrv), &name).max_attempts(2)).await;
        let sent = send(&client(cluster), orders(&name, 1)).await;
        let error = next(&member).await.retry().await.expect_err(&name);
        assert!(error.to_string().contains("retryQueueNums=0"), "{error}");
        assert_eq!(error.certainty(), Certainty::Refused);
        next(&member).await.retry().await.unwrap();
        assert_eq!(ids(&dead_letters(&client(cluster), &name, 1).await), sent);
    });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_consumer_gets_its_dead_letters_in_a_group_without_retry_queues() {
    let (cluster, name) = (cluster_for_consumers(), "pop-no-retries");
    cluster.create_topic(name, 1).unwrap();
    set_retry_queues(cluster, name, 0);
    let client = client(cluster);
    let sent = send(&client, orders(name, 1)).await;
    let consumer = from_start(&client, name, name).build().unwrap();
    consumer::next(&consumer).await.dead_letter("test").await.unwrap();
    assert_eq!(ids(&dead_letters(&client, name, 1).await), sent);
}

#[tokio::test(flavor = "multi_thread")]
async fn resent_dead_letters_arrive_whatever_the_number_of_retry_queues() {
    let cases = [cluster_for_consumers(), cluster_of_version_four()].map(async |cluster| {
        let (client, name) = (client(cluster), "resent-copies");
        let member = member_that_has_run(cluster, cluster.namesrv(), name).await;
        let sent = send(&client, orders(name, 20)).await;
        for _ in &sent {
            next(&member).await.dead_letter("test").await.unwrap();
        }
        let letters = dead_letters(&client, name, sent.len()).await;
        for queues in [4, 0] {
            set_retry_queues(cluster, name, queues);
            let admin = client.admin().timeout(BUDGET);
            let resent = admin.resend_dead_letters(name, &letters, ResendMode::Group).await;
            let resent = resent.unwrap().remove(0).result.unwrap();
            assert!(resent.letters.iter().all(|(_, result)| result.is_ok()), "{resent:?}");
            assert_come_again(&member, sent.clone()).await;
        }
    });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resent_copy_that_a_queue_lock_turns_into_a_dead_letter_is_reported() {
    let (cluster, name) = (cluster_for_consumers(), "resent-locked");
    create_topics(cluster, name);
    let client = client(cluster);
    let member = started(member(&client, name).ordered()).await;
    send(&client, orders(name, 1)).await;
    next(&member).await.dead_letter("test").await.unwrap();
    let letters = dead_letters(&client, name, 1).await;
    set_retry_queues(cluster, name, 4);
    let resent = client.admin().timeout(BUDGET).resend_dead_letters(name, &letters, ResendMode::Group).await;
    let error = resent.unwrap().remove(0).result.unwrap().letters.remove(0).1.unwrap_err();
    assert!(error.to_string().contains("too few queues"), "{error}");
}

/// A send-back cannot be verified as safe behind the proxy, so the messages are retried in place there.
#[tokio::test(flavor = "multi_thread")]
async fn first_failures_come_again_while_another_member_holds_a_queue_lock() {
    let without_timers = (cluster(), cluster().namesrv(), "rollout-no-timers".to_owned());
    let cases =
        servers("rollout").into_iter().chain([without_timers]).map(async |(cluster, namesrv, name)| {
            let member = member_that_has_run(cluster, namesrv, &name).await;
            let queue = json!({ "topic": name, "brokerName": "broker-a", "queueId": 0 });
            let lock = json!({ "consumerGroup": name, "clientId": "ordered", "mqSet": [queue] });
            cluster.request(0, LOCK_QUEUES, &[], &lock.to_string()).unwrap();
            let mut missing = send(&client(cluster), orders(&name, 20)).await;
            while !missing.is_empty() {
                let delivery = next(&member).await;
                assert_eq!(delivery.property("TIMER_DELIVER_MS"), None);
                if delivery.attempt() > 1 {
                    missing.remove(delivery.message_id());
                    delivery.ack();
                } else if let Err(error) = delivery.retry_after(SECOND).await {
                    assert!(
                        name.ends_with("proxy") && error.to_string().contains("queue lock"),
                        "{name}: {error}"
                    );
                }
            }
            assert_eq!(cluster.dead_letters(&name).unwrap().len(), 0, "{name}");
        });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_finds_a_retry_topic_that_is_too_small_and_an_update_of_the_group_enlarges_it() {
    let cases = [cluster_for_consumers(), cluster_of_version_four()].map(async |cluster| {
        let name = "enlarged";
        create_topics(cluster, name);
        let is_found = async || {
            let report = run(cluster, &format!("doctor -g {name} --watch 1ms")).await;
            report.contains("\"retry-queues\"")
        };
        for queues in [0, 4] {
            set_retry_queues(cluster, name, queues);
            assert!(is_found().await, "{queues}");
        }
        // Lowering the number of retry queues must not hide the messages in the other queues.
        for queues in [4, 2] {
            run(cluster, &format!("group create -g {name} --update --retry-queues {queues}")).await;
            cluster.wait_for_route("%RETRY%enlarged", |it| (it.read_queue_nums, it.perm) == (4, 6)).unwrap();
            assert!(!is_found().await, "{queues}");
        }
    });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_of_a_broker_that_is_not_writable_is_retried_and_given_up_at_another_one() {
    let (cluster, name) = (pair().lock().await, "read-only");
    create_topics(&cluster, name);
    let client = client(&cluster);
    let sent = send(&client, orders(name, 4)).await;
    // A read-only broker still stores what it is sent. As with producers, only the route keeps copies away
    // from it.
    cluster.request(0, UPDATE_BROKER_CONFIG, &[], "brokerPermission=4").unwrap();
    let is_closed = async || {
        let route = run(&cluster, "route -t %RETRY%read-only").await.parse::<Value>().ok()?;
        (route["brokers"][0]["writable"] == false).then_some(())
    };
    wait(is_closed).await;
    let member = started(member(&client_at(cluster.namesrv()), name).max_attempts(2)).await;
    let (mut results, mut brokers) = (Vec::new(), BTreeSet::new());
    for _ in 0..2 * sent.len() {
        let delivery = next(&member).await;
        brokers.insert((delivery.attempt(), delivery.queue().broker().to_owned()));
        results.push(delivery.retry_after(SECOND).await);
    }
    cluster.register_again().unwrap();
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    let expected = [(1, "broker-a"), (1, "broker-b"), (2, "broker-b")];
    assert_eq!(brokers, expected.map(|(attempt, broker)| (attempt, broker.to_owned())).into());
    assert_eq!(ids(&dead_letters(&client, name, sent.len()).await), sent);
    member.shutdown(BUDGET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_messages_of_a_static_topic_come_again_after_their_queue_has_moved() {
    let (cluster, name) = (pair().lock().await, "moved-queue");
    cluster.create_static_topic(name, &["broker-a", "broker-b"], 1).unwrap();
    cluster.create_topic("%RETRY%moved-queue", 1).unwrap();
    let sent = send(&client(&cluster), orders(name, 10)).await;
    cluster.wait_for_index().unwrap();
    move_static_queue(&cluster, name, sent.len());
    let has_moved = async || {
        let queues = client(&cluster).offsets().queues(name).await;
        queues.is_ok_and(|queues| queues.iter().map(|queue| queue.broker()).eq(["broker-b"])).then_some(())
    };
    wait(has_moved).await;
    let member = started(member(&client(&cluster), name)).await;
    fail_once(&member, sent).await;

    // The second broker may hold anything at those log positions. The store host shows that it is never asked
    // to copy.
    send(&client(&cluster), orders(name, 1)).await;
    let first = next(&member).await;
    let producer = first.born_host();
    first.retry_after(SECOND).await.unwrap();
    assert_ne!(next(&member).await.born_host(), producer);
    member.shutdown(BUDGET).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_messages_of_a_compacted_topic_come_again_and_no_others_in_their_place() {
    let (cluster, name) = (cluster_for_consumers(), "compacted");
    let client = client(cluster);
    // The first message of the compacted topic has position 0. In the broker's log, a message of another
    // topic is there.
    cluster.create_topic("before-compacted", 1).unwrap();
    send(&client, [Message::new("before-compacted", "other")]).await;
    cluster.create_compacted_topic(name, 1).unwrap();
    cluster.create_topic("%RETRY%compacted", 1).unwrap();
    let sent =
        send(&client, (0..5).map(|key| Message::new(name, "order").with_keys([format!("k{key}")]))).await;
    let member = started(member(&client, name)).await;
    fail_once(&member, sent.clone()).await;

    // Even if a service refuses copies, it must not get a send-back with such a position.
    let refusing = client_without_copies(cluster);
    let consumer = refusing.pull_consumer("compacted-reader", name).start(QueuePosition::Earliest);
    let first = timeout(PATIENCE, consumer.build().unwrap().receive()).await.unwrap().unwrap();
    first.settle(Err(HandlerError::dead_letter("test"))).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_that_is_read_from_another_log_is_resent_and_no_other_message_in_its_place() {
    let (cluster, name) = (cluster_for_consumers(), "letters-elsewhere");
    // As tiered storage does, a compacted topic delivers its messages with positions in a file of its own.
    cluster.create_compacted_topic("%DLQ%letters-elsewhere", 1).unwrap();
    let (client, member) = (client(cluster), member_that_has_run(cluster, cluster.namesrv(), name).await);
    send(&client, [Message::new(name, "other")]).await;
    next(&member).await.ack();
    let sent = send(&client, [Message::new(name, "order").with_keys(["k"])]).await;
    next(&member).await.dead_letter("test").await.unwrap();
    let letters = dead_letters(&client, name, 1).await;
    let resent = client.admin().timeout(BUDGET).resend_dead_letters(name, &letters, ResendMode::Group).await;
    resent.unwrap().remove(0).result.unwrap().letters.remove(0).1.unwrap();
    assert_come_again(&member, sent).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_takes_no_copies_gets_a_send_back_unless_it_would_discard_it() {
    let cases = [cluster_for_consumers(), cluster_of_version_four()].map(async |cluster| {
        let name = "no-copies";
        create_topics(cluster, name);
        let member = started(member(&client_without_copies(cluster), name)).await;
        fail_once(&member, send(&client(cluster), orders(name, 3)).await).await;
        set_retry_queues(cluster, name, 0);
        send(&client(cluster), orders(name, 1)).await;
        assert_eq!(next(&member).await.retry().await.unwrap_err().certainty(), Certainty::Refused);
        member.shutdown(BUDGET).await;
    });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_retries_and_gives_up_single_messages_of_a_batch_that_is_one_record() {
    let (cluster, name) = (cluster_for_consumers(), "record-of-member");
    store_batch(cluster, name, &["acked", "retried", "dead"]);
    cluster.create_topic("%RETRY%record-of-member", 1).unwrap();
    let member = started(member(&client(cluster), name)).await;
    next(&member).await.ack();
    next(&member).await.retry_after(SECOND).await.unwrap();
    next(&member).await.dead_letter("test").await.unwrap();
    assert_come_again(&member, ["retried".to_owned()].into()).await;
    assert_eq!(ids(&dead_letters(&client(cluster), name, 1).await), ["dead".to_owned()].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn unordered_pop_refuses_a_topic_of_batches_and_leaves_its_messages_to_a_member() {
    let (cluster, name) = (cluster_for_consumers(), "record-refused");
    store_batch(cluster, name, &["first", "second"]);
    let refused = from_start(&client(cluster), name, name).build().unwrap();
    let error = consumer::refusal(&refused).await;
    assert!(matches!(error, ReceiveError::BatchTopic { .. }) && error.is_permanent(), "{error}");
    refused.shutdown(BUDGET).await;
    let member = started(member(&client(cluster), name)).await;
    assert_eq!([next(&member).await.message_id(), next(&member).await.message_id()], ["first", "second"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pop_delivers_each_unprocessed_message_of_a_batch_that_is_one_record_again() {
    let (cluster, name) = (cluster_for_consumers(), "record-of-pop");
    store_batch(cluster, name, &["acked", "retried", "released", "dead", "dropped", "buffered"]);
    let client = client_without_topic_settings(cluster);
    let build = || from_start(&client, name, name).poll_time(SECOND).invisible_time(10 * SECOND).build();
    let first = build().unwrap();
    consumer::next(&first).await.ack().await.unwrap();
    let mut held = Vec::new();
    for _ in 0..4 {
        held.push(consumer::next(&first).await);
    }
    first.shutdown(BUDGET).await;
    held.remove(0).retry_after(SECOND).await.unwrap();
    held.remove(0).release().await.unwrap();
    held.remove(0).dead_letter("test").await.unwrap();
    drop(held);

    let (second, mut again) = (build().unwrap(), BTreeSet::new());
    while again.len() < 4 {
        let delivery = consumer::next(&second).await;
        assert_eq!((delivery.topic(), &delivery.body()[..]), (name, delivery.message_id().as_bytes()));
        again.insert((delivery.message_id().to_owned(), delivery.attempt()));
        delivery.ack().await.unwrap();
    }
    let expected = [("buffered", 1), ("dropped", 2), ("released", 1), ("retried", 2)];
    assert_eq!(again, expected.map(|(id, attempt)| (id.to_owned(), attempt)).into());
    assert_eq!(ids(&dead_letters(&client, name, 1).await), ["dead".to_owned()].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn ordered_pop_gives_up_single_messages_of_a_batch_that_is_one_record() {
    let (cluster, name) = (cluster_for_consumers(), "record-in-order");
    store_batch(cluster, name, &["dead", "acked"]);
    let client = client(cluster);
    let consumer = from_start(&client, name, name).ordered().build().unwrap();
    consumer::next(&consumer).await.dead_letter("test").await.unwrap();
    consumer::next(&consumer).await.ack().await.unwrap();
    assert_eq!(ids(&dead_letters(&client, name, 1).await), ["dead".to_owned()].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_message_becomes_a_dead_letter_that_can_be_resent() {
    const BYTES: usize = 33 << 20;
    let cases = servers("too-large").map(async |(cluster, namesrv, name)| {
        create_topics(cluster, &name);
        // A Zstandard frame whose blocks each stand for 128 KiB of zeros, and an empty last block.
        let blocks = [2, 0, 0x10, 0].repeat(BYTES >> 17);
        let frame = [&[0x28, 0xB5, 0x2F, 0xFD, 0, 0x58][..], &blocks, &[1, 0, 0]].concat();
        crate::pop::outcomes::topic_at(cluster, &name).send_compressed(0x201, frame).await;
        let limited = started(member(&client_at(namesrv), &name).max_attempts(2)).await;
        let admin = client(cluster).admin().timeout(BUDGET);
        let is_stored = async || {
            let found = admin.dead_letters(&name, &DeadLetterFilter::default()).await.ok()?.pop()?.result;
            found.ok()?.unreadable.pop()
        };
        tokio::select! {
            received = limited.receive() => panic!("{received:?}"),
            _ = wait(is_stored) => {}
        }
        let report = limited.shutdown(BUDGET).await;
        assert_eq!((report.unreadable, report.dead_letters), (2, 1));

        run(cluster, &format!("dlq resend -g {name} --mode group --yes")).await;
        let raised = started(member(&client_at(namesrv), &name).max_body_bytes(BYTES)).await;
        let resent = next(&raised).await;
        assert_eq!((resent.topic(), resent.body().len()), (&*name, BYTES));
    });
    join_all(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broadcasting_member_stores_its_dead_letter() {
    let cases = servers("broadcast-letter").map(async |(cluster, namesrv, name)| {
        cluster.create_topic(&name, 1).unwrap();
        let sent = send(&client(cluster), orders(&name, 1)).await;
        let folder = tempfile::tempdir().unwrap();
        let member = started(member(&client_at(namesrv), &name).broadcast(folder.path().join("file"))).await;
        next(&member).await.dead_letter("no such account").await.unwrap();
        assert_eq!(ids(&dead_letters(&client(cluster), &name, 1).await), sent);
    });
    join_all(cases).await;
}

fn member(client: &Client, name: &str) -> GroupConsumerBuilder {
    client.group_consumer(name).subscribe(name, MessageFilter::All).start(QueuePosition::Earliest)
}

/// A client whose sends the brokers reject as unsupported requests.
fn client_without_copies(cluster: &Cluster) -> Client {
    relayed_client(cluster, async |mut header: Value| {
        if header["code"] == SEND_MESSAGE {
            header["code"] = UNKNOWN_REQUEST.into();
        }
        header
    })
}

async fn member_that_has_run(cluster: &Cluster, namesrv: SocketAddr, name: &str) -> GroupConsumer {
    create_topics(cluster, name);
    started(member(&client_at(namesrv), name)).await
}

/// Creates a topic, and the retry topic that a group of the same name gets with its first member.
fn create_topics(cluster: &Cluster, name: &str) {
    for topic in [name, &format!("%RETRY%{name}")] {
        cluster.create_topic(topic, 1).expect("running brokers");
    }
}

/// Changes the group as `mqadmin updateSubGroup` does, which leaves the retry topic as it is.
fn set_retry_queues(cluster: &Cluster, group: &str, queues: u32) {
    let settings = json!({ "groupName": group, "retryQueueNums": queues });
    cluster.request(0, UPDATE_GROUP, &[], &settings.to_string()).expect("a running broker");
}

fn orders(topic: &str, count: usize) -> Vec<Message> {
    vec![Message::new(topic, "order"); count]
}

/// Fails the first attempt of each message of `sent`, and expects the second.
async fn fail_once(member: &GroupConsumer, mut sent: BTreeSet<String>) {
    while !sent.is_empty() {
        let received = timeout(PATIENCE, member.receive()).await;
        let delivery = received.unwrap_or_else(|_| panic!("{} are lost", sent.len())).expect("a message");
        if delivery.attempt() == 1 {
            delivery.retry_after(SECOND).await.expect("a running broker");
        } else {
            sent.remove(delivery.message_id());
            assert_eq!((delivery.attempt(), &delivery.body()[..]), (2, &b"order"[..]));
            delivery.ack();
        }
    }
}

async fn assert_come_again(member: &GroupConsumer, mut missing: BTreeSet<String>) {
    while !missing.is_empty() {
        let received = timeout(PATIENCE, member.receive()).await;
        let again = received.unwrap_or_else(|_| panic!("{} are lost", missing.len())).expect("a message");
        assert!(missing.remove(again.message_id()) && again.attempt() > 1, "{again:?}");
        again.ack();
    }
}

fn assert_copy(copy: &ReceivedMessage, original: &ReceivedMessage, attempt: u32) {
    assert_eq!(
        (copy.message_id(), copy.topic(), copy.flag(), copy.born_at(), copy.attempt()),
        (original.message_id(), original.topic(), original.flag(), original.born_at(), attempt)
    );
    assert!(copy.body() == original.body());
    for name in ["TAGS", "KEYS", "colour", "TIMER_DELIVER_MS"] {
        assert_eq!(copy.property(name), original.property(name));
    }
    assert_eq!(copy.property("ORIGIN_MESSAGE_ID"), Some(&*original.offset_message_id().to_string()));
}

/// The dead letters of `group` at all brokers, once there are `count`.
async fn dead_letters(client: &Client, group: &str, count: usize) -> Vec<ReceivedMessage> {
    wait(async || {
        let outcomes = client.admin().dead_letters(group, &DeadLetterFilter::default()).await.ok()?;
        let found = outcomes.into_iter().flat_map(|outcome| outcome.result);
        Some(Vec::from_iter(found.flat_map(|found| found.messages))).filter(|all| all.len() >= count)
    })
    .await
}

async fn wait<T>(check: impl AsyncFn() -> Option<T>) -> T {
    let found = async {
        loop {
            match check().await {
                Some(found) => return found,
                None => sleep(Duration::from_millis(200)).await,
            }
        }
    };
    timeout(PATIENCE, found).await.expect("the brokers get there in time")
}

fn ids(messages: &[ReceivedMessage]) -> BTreeSet<String> {
    messages.iter().map(|message| message.message_id().to_owned()).collect()
}

/// The output of `rmq`.
async fn run(cluster: &Cluster, line: &str) -> String {
    let line = format!("{line} --output json --timeout 20000 --namesrv {}", cluster.namesrv());
    let ended = Command::from(rmq::command()).args(line.split(' ')).output().await.expect("it starts");
    assert!(!ended.stdout.is_empty(), "{ended:?}");
    String::from_utf8(ended.stdout).expect("UTF-8")
}

/// Creates `topic` with one record, as Java's producer stores a batch. Each of `names` is the id and the body
/// of a message.
fn store_batch(cluster: &Cluster, topic: &str, names: &[&str]) {
    cluster.create_topic_of_batches(topic, 1).expect("a running broker");
    let mut batch = Vec::new();
    for name in names {
        let properties = format!("UNIQ_KEY\u{1}{name}\u{2}");
        for number in [22 + name.len() + properties.len(), 0, 0, 0, name.len()] {
            batch.extend(u32::try_from(number).expect("a short name").to_be_bytes());
        }
        batch.extend(name.bytes());
        batch.extend(u16::try_from(properties.len()).expect("a short name").to_be_bytes());
        batch.extend(properties.bytes());
    }
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "m"];
    let values = ["batches", topic, "TBW102", "1", "0", "0", "1", "0", "UNIQ_KEY\u{1}batch\u{2}", "true"];
    let batch = String::from_utf8(batch).expect("all lengths are below 128");
    let fields = Vec::from_iter(names.into_iter().zip(values));
    cluster.request(0, SEND_BATCH, &fields, &batch).expect("a running broker");
}

const SECOND: Duration = Duration::from_secs(1);

// From Apache's `RequestCode`.
const UPDATE_BROKER_CONFIG: i32 = 25;
const LOCK_QUEUES: i32 = 41;
const UPDATE_GROUP: i32 = 200;
const SEND_MESSAGE: i32 = 310;
const SEND_BATCH: i32 = 320;
const UNKNOWN_REQUEST: i32 = 9_999;
