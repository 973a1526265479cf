//! How `mqadmin` commands display and affect our group member, next to a Java member.

use std::{
    collections::BTreeSet,
    io,
    num::NonZeroUsize,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use rocketmq_client::{
    Client, GroupConsumer, GroupDelivery, Message, MessageFilter, MessageQueue, QueuePosition,
    ReceivedMessage, SendOptions,
};
use rocketmq_tests::apache::Cluster;

use crate::{
    group::settings::{eventually, next},
    support::{
        mqadmin::MqAdmin,
        setup::{BUDGET, client, cluster_for_consumers, cluster_of_version_four},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn mqadmin_of_version_five_inspects_feeds_and_resets_a_member() {
    operate(cluster_for_consumers(), "5.5.0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mqadmin_of_version_four_inspects_feeds_and_resets_a_member() {
    operate(cluster_of_version_four(), "4.9.7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_member_in_a_namespace_reports_its_locks_with_the_names_of_the_broker() {
    let (cluster, name) = (cluster_for_consumers(), "shop%inspected");
    cluster.create_topic(name, 1).expect("a running broker");
    let client = Client::builder().namesrv(&cluster.namesrv().to_string()).namespace("shop").build().unwrap();
    let member = client.group_consumer("inspected").subscribe("inspected", MessageFilter::All);
    let member = member.ordered().build().unwrap();
    send(&client, "inspected", 0, "body").await;
    let _unfinished = next(&member).await;
    let fields = [("consumerGroup", name), ("clientId", member.member_id()), ("jstackEnable", "false")];
    let info = cluster.request(0, 307, &fields, "").unwrap();
    let (_, queue) = info.split_once(r#""queueId":0,"topic":"shop%inspected"}:"#).expect(&info);
    assert!(queue.contains(r#""locked":true"#) && info.contains(r#""PROP_CONSUMEORDERLY":"true""#), "{info}");
}

/// The application would store the offset of that message, and then drop the backlog before it.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_with_offsets_of_its_own_refuses_a_message_out_of_turn() {
    let (cluster, name) = (cluster_for_consumers(), "fed-ledger");
    cluster.create_topic(name, 1).expect("a running broker");
    let client = client(cluster);
    let member = client.group_consumer(name).subscribe(name, MessageFilter::All).ordered();
    let member =
        member.choose_start(async |_| io::Result::Ok(Some(QueuePosition::Earliest))).build().unwrap();
    send(&client, name, 0, "first").await;
    let waiting = send(&client, name, 0, "second").await;
    let _first = next(&member).await;
    let mut admin = MqAdmin::start("5.5.0", cluster.namesrv());
    let command = ["queryMsgById", "-i", &waiting, "-g", name, "-d", member.member_id(), "-t", name];
    tokio::select! {
        printed = admin.run(&command) => assert!(printed.contains("choose_start"), "{printed}"),
        fed = member.receive() => panic!("{fed:?}"),
    }
}

/// Java gets queue 0, and our member queue 1.
async fn operate(cluster: &Cluster, version: &'static str) {
    cluster.create_topic(NAME, 2).expect("a running broker");
    let mut admin = MqAdmin::start(version, cluster.namesrv());
    admin.run(&["join", NAME, NAME, TAGS]).await;
    let client = client(cluster);
    let member = client.group_consumer(NAME).subscribe(NAME, MessageFilter::TagExpression(TAGS.into()));
    let member = member.commit_interval(Duration::from_millis(200)).poll_time(Duration::from_secs(1));
    let member = member.build().expect("the settings are valid");
    member.start().await.unwrap_or_else(|error| panic!("{error}"));
    let share = [MessageQueue::new(NAME, "broker-a", 1)];
    eventually(|| (member.assignment() == share).then_some(()).ok_or(member.assignment())).await;
    admin.shows(&PROGRESS, &["operated broker-a 0 0 0 0.0.0.0", &progress(&member, 0, 0)]).await;

    let mut of_java = Vec::new();
    for body in ["good", "bad", "poisonous"] {
        of_java.push(send(&client, NAME, 0, body).await);
        send(&client, NAME, 1, "own").await;
    }
    inspect(cluster, &mut admin, &member).await;
    reset(&mut admin, &member).await;
    feed_receive(&mut admin, &member, &of_java[0]).await;
    feed_run(&mut admin, &member, &of_java).await;
    // No directly consumed message has moved an offset or been redelivered.
    admin.shows(&PROGRESS, &[&progress(&member, 3, 3)]).await;
    assert!(cluster.dead_letters(NAME).expect("a running broker").is_empty());
    member.shutdown(BUDGET).await;
}

async fn inspect(cluster: &Cluster, admin: &mut MqAdmin, member: &GroupConsumer) {
    next(member).await.ack();
    let unfinished = [next(member).await, next(member).await];
    admin.shows(&PROGRESS, &[&progress(member, 3, 1)]).await;
    let id = member.member_id();
    let all = admin.shows(&["consumerStatus", "-g", NAME], &[id, "0.0.0.0@", "Rebalance OK"]).await;
    assert!(!all.contains("Exception") && !all.contains("can't"), "{all}");

    let queue = "operated broker-a 1 ProcessQueueInfo [commitOffset=1, cachedMsgMinOffset=1, cachedMsgMaxOffset=2, cachedMsgCount=2,";
    let expected = [queue, "PROP_CONSUME_TYPE : CONSUME_PASSIVELY", "droped=false"];
    let ours = admin.shows(&["consumerStatus", "-g", NAME, "-i", id], &expected).await;
    let rates = ours.lines().rfind(|line| line.starts_with("operated ")).expect("a row of rates");
    let rates: Vec<f64> = rates.split(' ').flat_map(str::parse).collect();
    assert!(matches!(rates[..], [_, pulled, _, acked, 0.0, 0.0] if pulled > acked && acked > 0.0), "{ours}");

    // The command compares the subscriptions only after two minutes.
    let java = all.split_whitespace().find(|word| word.starts_with("0.0.0.0@")).expect("Java's id");
    let java = admin.run(&["consumerStatus", "-g", NAME, "-i", java]).await;
    let [ours, java] =
        [&ours, &java].map(|it| Vec::from_iter(it.lines().filter(|it| it.contains("SubExpression"))));
    assert_eq!((ours.len(), &ours), (2, &java));

    // Only the admin API has this request, which the broker turns into 221.
    let offsets = cluster.request(0, 223, &[("topic", NAME), ("group", NAME)], "").expect("a running broker");
    assert!(
        offsets
            .contains(&format!(r#""{id}":{{{{"brokerName":"broker-a","queueId":1,"topic":"operated"}}:1}}"#)),
        "{offsets}"
    );
    unfinished.into_iter().for_each(GroupDelivery::ack);
    admin.shows(&PROGRESS, &[&progress(member, 3, 3)]).await;
}

async fn reset(admin: &mut MqAdmin, member: &GroupConsumer) {
    let to = |time| ["resetOffsetByTime", "-g", NAME, "-t", NAME, "-s", time];
    admin.shows(&to("1000"), &["broker-a 1 0"]).await;
    let again = [next(member).await, next(member).await, next(member).await];
    assert_eq!(BTreeSet::from_iter(again.iter().map(|it| it.queue_offset())), [0, 1, 2].into());
    admin.shows(&PROGRESS, &[&progress(member, 3, 0)]).await;
    // Resets forward, past unfinished messages.
    admin.shows(&to("now"), &["broker-a 1 3"]).await;
    admin.shows(&["consumerStatus", "-g", NAME, "-i", member.member_id()], &["[commitOffset=3,"]).await;
    again.into_iter().for_each(GroupDelivery::ack);
}

async fn feed_receive(admin: &mut MqAdmin, member: &GroupConsumer, id: &str) {
    let receive = async || {
        let delivery = next(member).await;
        assert_eq!(
            (&delivery.body()[..], delivery.queue()),
            (&b"good"[..], &MessageQueue::new(NAME, "broker-a", 0))
        );
        delivery
    };
    tokio::join!(feed(admin, member, id, "CR_SUCCESS"), async { receive().await.ack() });
    let give_up =
        async { receive().await.dead_letter("unknown customer").await.expect("no request is needed") };
    tokio::join!(feed(admin, member, id, "CR_LATER, remark=unknown customer"), give_up);
    tokio::join!(feed(admin, member, id, "CR_LATER"), async { drop(receive().await) });
}

async fn feed_run(admin: &mut MqAdmin, member: &GroupConsumer, ids: &[String]) {
    let calls = AtomicUsize::new(0);
    let run = member.run(NonZeroUsize::MIN, |message: ReceivedMessage| {
        calls.fetch_add(1, Relaxed);
        async move {
            match &message.body()[..] {
                b"good" => Ok(()),
                b"bad" => Err(io::Error::other("no stock")),
                _ => panic!("it is poisonous"),
            }
        }
    });
    let feed_all = async {
        for (id, result) in ids.iter().zip(["CR_SUCCESS", "CR_LATER, remark=no stock", "CR_THROW_EXCEPTION"])
        {
            feed(admin, member, id, result).await;
        }
    };
    tokio::select! {
        ended = run => panic!("{ended:?}"),
        () = feed_all => assert_eq!(calls.load(Relaxed), 3),
    }
}

/// Has the member process the message with the offset id `id`.
async fn feed(admin: &mut MqAdmin, member: &GroupConsumer, id: &str, result: &str) {
    let mut command = vec!["queryMsgById", "-i", id, "-g", NAME, "-d", member.member_id()];
    if admin.version.starts_with('5') {
        command.extend(["-t", NAME]);
    }
    let printed = admin.run(&command).await;
    assert!(printed.contains(&format!("consumeResult={result}")), "{printed}");
}

/// The row of our queue in the output of [`PROGRESS`].
fn progress(member: &GroupConsumer, latest: i64, committed: i64) -> String {
    let (host, _) = member.member_id().split_once('@').expect("an id has a host");
    format!("operated broker-a 1 {latest} {committed} {host} ")
}

/// Returns the offset id of the message.
async fn send(client: &Client, topic: &str, queue: u32, body: &'static str) -> String {
    let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("the settings are valid");
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new(topic, "broker-a", queue));
    let receipt = producer.send_with(Message::new(topic, body).with_tag("paid"), options).await;
    receipt.expect("a running broker").offset_message_id().to_string()
}

/// The group and its topic.
const NAME: &str = "operated";
const TAGS: &str = "sent||paid";
const PROGRESS: [&str; 5] = ["consumerProgress", "-g", NAME, "-s", "true"];
