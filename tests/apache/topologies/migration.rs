//! The guide "Move to another cluster", from 4.9.7 to 5.5.1, while `rmq copy` and each broker are killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rocketmq_client::{Client, CompressionFormat, Delay, Message, MessageFilter, MessageQueue, SendOptions};
use rocketmq_tests::apache::{BrokerSpec, Cluster, ClusterSpec, Dumped, Member, run_java};
use tokio::{
    process::{Child, Command},
    sync::watch,
    time::{sleep, timeout},
};

use crate::support::{
    rmq::{self, words},
    setup::{BUDGET, RESTART, client, producer, start, started},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_moves_from_version_four_to_five_in_order_although_the_copy_and_each_broker_are_killed() {
    let cluster = |version: &str, names: [&str; 2]| {
        let brokers = names.map(BrokerSpec::new).into();
        start(ClusterSpec { version: version.to_owned(), brokers, ..ClusterSpec::default() })
    };
    let mut old = cluster("4.9.7", ["old-a", "old-b"]);
    let mut new = cluster("5.5.1", ["new-x", "new-y"]);
    let (at_old, at_new) = (old.namesrv(), new.namesrv());
    old.create_topic(TOPIC, 4).expect("running brokers");
    store_old_messages(&old).await;
    let (stop_writers, is_stopped) = watch::channel(false);
    let writers = tokio::spawn(write(client(&old), is_stopped));

    // Take stock, and create.
    for (line, part) in [("cluster", "old-b"), ("topic list", TOPIC), ("route -t orders", "old-b")] {
        assert!(succeed(&format!("{line} -n {at_old}")).await.contains(part), "{line}");
    }
    succeed(&format!("group list -n {at_old}")).await;
    succeed(&format!("topic create -n {at_new} -t {TOPIC} --queues 3")).await;
    succeed(&format!("group create -n {at_new} -g billing")).await;
    new.wait_for_route(TOPIC, |_| true).expect("running brokers");

    // Copy.
    let copy = format!("copy -n {at_old} -t {TOPIC} -g mover --to-namesrv {at_new}");
    let target = client(&new);
    let mut following = follow(&copy);
    wait_for_copies(&target, &mut following).await;
    following.kill().await.expect("it runs");
    let mut following = follow(&copy);
    for cluster in [&mut old, &mut new] {
        for broker in [0, 1].map(Member::Broker) {
            wait_for_copies(&target, &mut following).await;
            cluster.kill(broker).expect("a running process");
            cluster.restart(broker).unwrap_or_else(|error| panic!("{error}"));
            cluster.wait_for_index().expect("running brokers");
        }
    }
    wait_for_copies(&target, &mut following).await;

    // Stop the writers. The last one leaves a delayed message.
    stop_writers.send_replace(true);
    writers.await.expect("no panic");
    let delayed = Message::new(TOPIC, "delayed").with_delay(Delay::Level(3));
    let delayed = started(producer(at_old)).await.send(delayed).await.expect("a running broker");
    succeed(&format!("topic create -n {at_old} -t {TOPIC} --update --permission read")).await;

    // Check what waits.
    old.wait_for_index().expect("running brokers");
    let delivered = async {
        let doctor = format!("doctor -n {at_old} -t {TOPIC} --timeout 60s");
        while words(&doctor).await.1.matches(" 0 delayed messages wait").count() < 2 {
            sleep(Duration::from_secs(2)).await;
        }
    };
    timeout(RESTART, delivered).await.expect("the message is due");
    move_a_dead_letter(&old, &new).await;

    // Cut over.
    let id = following.id().expect("the copy still runs").to_string();
    assert!(Command::new("kill").args(["-INT", &id]).status().await.expect("kill starts").success());
    let ended = timeout(RESTART, following.wait()).await.expect("in time").expect("a child");
    assert_eq!(ended.code(), Some(0));
    succeed(&copy).await;
    assert!(succeed(&copy).await.starts_with("read 0 messages"));

    let [originals, copies] = [&old, &new].map(|cluster| cluster.dump(TOPIC).expect("running brokers"));
    assert!(originals.iter().any(|original| original.msg_id == delayed.message_id()));
    compare(&originals, &copies);
    succeed(&format!("group reset -n {at_new} -g billing -t {TOPIC} --to latest --yes")).await;
}

/// A dead letter of the old cluster is resent at the new one, and arrives as a message of its topic.
async fn move_a_dead_letter(old: &Cluster, new: &Cluster) {
    let (at_old, at_new) = (old.namesrv(), new.namesrv());
    let member = |client: &Client| {
        client
            .group_consumer("billing")
            .subscribe("bills", MessageFilter::All)
            .build()
            .expect("valid settings")
    };
    for cluster in [old, new] {
        cluster.create_topic("bills", 1).expect("running brokers");
    }
    started(producer(at_old)).await.send(Message::new("bills", "unpaid")).await.expect("a running broker");
    let service = member(&client(old));
    let failed = timeout(RESTART, service.receive()).await.expect("in time").expect("a message");
    failed.dead_letter("unpaid").await.expect("a running broker");
    service.shutdown(BUDGET).await;
    old.register_again().expect("running brokers");
    old.wait_for_index().expect("running brokers");

    assert!(succeed(&format!("group describe -n {at_old} -g billing")).await.contains("dead letter"));
    succeed(&format!("topic create -n {at_new} -t %DLQ%billing --queues 1")).await;
    new.wait_for_route("%DLQ%billing", |_| true).expect("running brokers");
    let copy = format!("copy -n {at_old} --to-namesrv {at_new}");
    assert!(succeed(&format!("{copy} -t %DLQ%billing -g dlq-mover")).await.starts_with("read 1 message"));
    assert!(succeed(&format!("{copy} -t bills -g billing")).await.starts_with("read 0 messages"));
    new.wait_for_index().expect("running brokers");
    let service = member(&client(new));
    service.start().await.expect("running brokers");
    succeed(&format!("dlq resend -n {at_new} -g billing --mode group --yes")).await;
    let resent = timeout(RESTART, service.receive()).await.expect("in time").expect("a message");
    assert_eq!((resent.topic(), &resent.body()[..]), ("bills", &b"unpaid"[..]));
    resent.ack();
    service.shutdown(BUDGET).await;
}

async fn succeed(line: &str) -> String {
    let (code, text) = words(&format!("{line} --timeout 60s")).await;
    assert_eq!(code, Some(0), "{text}");
    text
}

fn follow(copy: &str) -> Child {
    let mut command = Command::from(rmq::command());
    command.args(copy.split(' ')).args(["--follow", "--timeout", "20s"]).kill_on_drop(true);
    command.spawn().expect("rmq is built")
}

/// Stores orders with Java's selector, which stores no key, and a body that expands beyond 4 MiB.
async fn store_old_messages(cluster: &Cluster) {
    run_java("5.5.0", "ProduceInOrder", &[&cluster.namesrv().to_string(), TOPIC, "50", "10"])
        .unwrap_or_else(|error| panic!("{error}"));
    let settings = producer(cluster.namesrv()).max_message_size(8 << 20).compression(CompressionFormat::Zlib);
    started(settings).await.send(Message::new(TOPIC, vec![b'x'; 6 << 20])).await.expect("a running broker");
}

/// Keeps sending to each queue in turn, with and without sharding keys. The source's store decides what has
/// to arrive, so failures do not matter.
async fn write(client: Client, is_stopped: watch::Receiver<bool>) {
    let producer = client.producer("shop").timeout(Duration::from_secs(1)).build().expect("valid settings");
    let of_broker = |broker| (0..4).map(move |id| MessageQueue::new(TOPIC, broker, id));
    let queues = ["old-a", "old-b"].into_iter().flat_map(of_broker).enumerate();
    for (round, (number, queue)) in queues.cycle().enumerate().take_while(|_| !*is_stopped.borrow()) {
        let message = |order| {
            let message = Message::new(TOPIC, format!("event {round} of {order}"));
            if order < 5 {
                message
            } else {
                message.with_sharding_key(format!("{number}-{order}")).expect("a valid key")
            }
        };
        let options = SendOptions::default().with_queue(queue);
        drop(producer.send_batch(&Vec::from_iter((0..20).map(message)), options).await);
        sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until both brokers of the target have received more messages.
async fn wait_for_copies(target: &Client, following: &mut Child) {
    let ends = async || loop {
        let queues = ["new-x", "new-y"].map(|broker| MessageQueue::new(TOPIC, broker, 0));
        if let Ok(ends) = target.offsets().latest(queues).await.into_complete() {
            return ends;
        }
        sleep(Duration::from_millis(200)).await;
    };
    let grown = async {
        let before = ends().await;
        while ends().await.iter().zip(&before).any(|((_, end), (_, before))| *end < before + 50) {
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! {
        grown = timeout(RESTART, grown) => grown.expect("the copy goes on"),
        ended = following.wait() => panic!("the copy has ended: {ended:?}"),
    }
}

/// Checks that each order is in one queue of the target, where its first copies are all its originals, in
/// their order. An order is a sharding key, or the messages of a source queue that have none.
fn compare(originals: &[Dumped], copies: &[Dumped]) {
    let mut expected = BTreeMap::<_, Vec<_>>::new();
    let mut by_id = BTreeMap::new();
    for original in originals {
        let key = original.properties.get("__SHARDINGKEY").cloned();
        let order = key.unwrap_or_else(|| format!("{}:{}", original.broker, original.queue_id));
        if by_id.insert(&original.msg_id, (order.clone(), original)).is_none() {
            expected.entry(order).or_default().push(&original.msg_id);
        }
    }
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let mut queues = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for copy in copies {
        let id = &copy.properties["ORIGINAL_MSG_ID"];
        let (order, original) = &by_id[id];
        let content = |it: &Dumped| (it.body_sha256.clone(), it.properties.get("__SHARDINGKEY").cloned());
        assert_eq!(content(copy), content(original), "{id}");
        let queue = (&copy.broker, copy.queue_id);
        assert_eq!(*queues.entry(order).or_insert(queue), queue, "{order}");
        if seen.insert(id) {
            found.entry(order.clone()).or_default().push(id);
        }
    }
    println!("{} originals in {} orders, {} copies", by_id.len(), expected.len(), copies.len());
    assert_eq!(expected.len(), 8 + 8 * 15);
    for (order, ids) in &expected {
        assert!(found.get(order) == Some(ids), "{order} is incomplete or out of order");
    }
}

const TOPIC: &str = "orders";
