//! `rmq message` and `rmq dlq` compared with `mqadmin`, and who receives a dead letter that is resent.

use std::time::Duration;

use rocketmq_client::{
    Client, DeadLetterFilter, Message, MessageFilter, QueuePosition, ReceivedMessage, ResendMode,
};
use rocketmq_tests::apache::Cluster;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use crate::{
    group::{
        java_member::java_member,
        settings::{eventually, next},
    },
    pop::basics::{self as consumer, PATIENCE, from_start, send},
    support::{
        mqadmin::MqAdmin,
        rmq,
        setup::{BUDGET, client, cluster_for_consumers, cluster_of_version_four},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_dead_letters_agree_with_mqadmin_of_version_five() {
    let cluster = cluster_for_consumers();
    let mut admin = MqAdmin::start("5.5.0", cluster.namesrv());
    look_up(cluster, &mut admin).await;
    resend_to_members(cluster, &mut admin).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_and_dead_letters_agree_with_mqadmin_of_version_four() {
    let cluster = cluster_of_version_four();
    let mut admin = MqAdmin::start("4.9.7", cluster.namesrv());
    look_up(cluster, &mut admin).await;
    resend_to_members(cluster, &mut admin).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_ahead_and_filtering_at_the_broker_lose_no_message() {
    for cluster in [cluster_for_consumers(), cluster_of_version_four()] {
        cluster.create_topic("scanned", 1).expect("a running broker");
        // The tags `Aa` and `BB` have the same hash, and a pull scans 800 messages. Large bodies end pages
        // early.
        let message = |number: usize| {
            let tag = match number {
                3 | 1_900 => "Aa",
                5 => "BB",
                _ => "other",
            };
            Message::new("scanned", "x".repeat(if number.is_multiple_of(17) { 100_000 } else { 1 }))
                .with_tag(tag)
        };
        send(&client(cluster), (0..2_000).map(message)).await;
        cluster.wait_for_index().expect("a running broker");
        let mut all = objects(cluster, "message read -t scanned");
        assert!(all.iter().map(|it| it["queue_offset"].as_u64()).eq((0..2_000).map(Some)));
        all.retain(|it| it["properties"]["TAGS"] == "Aa");
        assert_eq!((all.len(), objects(cluster, "message read -t scanned --tag Aa")), (2, all));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pop_consumer_in_a_namespace_receives_its_dead_letters_again() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("shop%revived", 1).unwrap();
    let client = Client::builder().namesrv(&cluster.namesrv().to_string()).namespace("shop").build().unwrap();
    let sent =
        send(&client, ["first", "retried"].map(|body| Message::new("revived", body).with_tag("paid"))).await;
    let consumer = from_start(&client, "revivers", "revived").filter(MessageFilter::tags(["paid"]));
    let consumer = consumer.max_attempts(2).poll_time(Duration::from_secs(1)).build().unwrap();
    consumer::next(&consumer).await.dead_letter("test").await.unwrap();
    for _ in 0..2 {
        consumer::next(&consumer).await.retry_after(Duration::from_millis(1)).await.unwrap();
    }
    let letters = dead_letters(&client, "revivers", 2).await;
    assert_eq!(Vec::from_iter(letters.iter().map(ReceivedMessage::topic)), ["revived"; 2]);
    let admin = client.admin().timeout(BUDGET);
    let resend = async move { admin.resend_dead_letters("revivers", &letters, ResendMode::Pop).await };
    let resent = tokio::spawn(resend).await.unwrap().unwrap().remove(0).result.unwrap();
    assert!(
        resent.has_checked_retry_queues && resent.letters.iter().all(|(_, result)| result.is_ok()),
        "{resent:?}"
    );
    let mut missing = sent.clone();
    for _ in 0..2 {
        let again = consumer::next(&consumer).await;
        assert!(missing.remove(again.message_id()) && again.topic() == "revived", "{again:?}");
        again.ack().await.unwrap();
    }
    // The topic, which other groups read, has no second copy.
    for id in sent {
        let admin = client.admin().timeout(BUDGET);
        let found = tokio::spawn(async move { admin.messages_by_id("revived", &id).await });
        assert_eq!(found.await.unwrap().unwrap().remove(0).result.unwrap().messages.len(), 1);
    }
}

async fn look_up(cluster: &Cluster, admin: &mut MqAdmin) {
    cluster.create_topic("sought", 2).expect("a running broker");
    // The two keys have the same hash.
    let message = |number: usize| {
        Message::new("sought", format!("order-{number}")).with_keys([["Aa", "BB"][number % 2]])
    };
    send(&client(cluster), (0..10).map(message)).await;
    cluster.wait_for_index().expect("a running broker");
    let all = objects(cluster, "message read -t sought");
    assert_eq!(all.len(), 10);
    assert_printed(admin, "sought", &all).await;
    let middle = all[3]["stored_ms"].as_u64().expect("a time");
    let (before, after): (Vec<_>, Vec<_>) =
        all.iter().cloned().partition(|it| it["stored_ms"].as_u64() < Some(middle));
    assert_eq!(objects(cluster, &format!("message read -t sought --until {middle}")), before);
    assert_eq!(objects(cluster, &format!("message read -t sought --from {middle}")), after);

    let [id, offset_id, queue, offset] =
        ["msg_id", "offset_msg_id", "queue_id", "queue_offset"].map(|name| text(&all[3], name));
    let topic = if admin.version == "4.9.7" { "" } else { "-t sought" };
    for (ours, theirs) in [
        (format!("--id {id}"), format!("queryMsgByUniqueKey -t sought -i {id}")),
        (format!("--id {offset_id}"), format!("queryMsgById {topic} -i {offset_id}")),
        (
            format!("--broker broker-a --queue {queue} --offset {offset}"),
            format!("queryMsgByOffset -t sought -b broker-a -i {queue} -o {offset}"),
        ),
    ] {
        assert_eq!(objects(cluster, &format!("message get -t sought {ours}")), all[3..4]);
        let place = format!("Queue ID: {queue}\nQueue Offset: {offset}\n");
        admin
            .shows(&Vec::from_iter(theirs.split_whitespace()), &[&place, &id, &text(&all[3], "born_host")])
            .await;
    }
    let keyed = objects(cluster, "message get -t sought --key Aa");
    let printed = admin.run(&["queryMsgByKey", "-t", "sought", "-k", "Aa"]).await;
    assert_eq!(keyed.len(), 5);
    for message in &all {
        assert_eq!(printed.contains(&text(message, "msg_id")), keyed.contains(message), "{printed}");
    }
    for by in
        [&format!("--id {}{:016X}", &offset_id[..16], 1_u64 << 40), "--broker broker-a --queue 0 --offset 99"]
    {
        let error =
            run(cluster, &format!("message get -t sought {by}")).expect_err("there is no such message");
        assert!(error.contains("not found at broker-a"), "{error}");
    }
}

async fn resend_to_members(cluster: &Cluster, admin: &mut MqAdmin) {
    cluster.create_topic("resent", 1).expect("a running broker");
    let client = client(cluster);
    let id =
        send(&client, [Message::new("resent", "poison").with_tag("paid")]).await.pop_first().expect("an id");
    // An ordered member holds queue locks, which make a 5.x broker dead-letter any send to the retry topic.
    let member =
        client.group_consumer("resenders").subscribe("resent", MessageFilter::tags(["paid"])).ordered();
    let member =
        member.start(QueuePosition::Earliest).max_attempts(1).build().expect("the settings are valid");
    next(&member).await.dead_letter("test").await.expect("a running broker");
    dead_letters(&client, "resenders", 1).await;
    let resend = "dlq resend -g resenders --mode group --yes";
    objects(cluster, resend);
    let again = next(&member).await;
    assert_eq!((again.message_id(), again.topic(), &again.body()[..]), (&*id, "resent", &b"poison"[..]));
    again.retry().await.expect("a running broker");
    dead_letters(&client, "resenders", 2).await;
    member.shutdown(BUDGET).await;

    let letters = objects(cluster, "dlq list -g resenders");
    assert_printed(admin, "%DLQ%resenders", &letters).await;
    assert_eq!(
        objects(cluster, &format!("dlq list -g resenders --from {}", letters[1]["stored_ms"])),
        letters[1..]
    );
    let java = java_member(cluster, "resenders", &["resent", "paid"]);
    assert!(!java.lines().contains(&id));
    // The broker would discard a send-back now, so Java gets a copy that this client has made.
    let no_retry_queues = r#"{"groupName":"resenders","retryQueueNums":0}"#;
    cluster.request(0, 200, &[], no_retry_queues).expect("a running broker");
    assert_eq!(
        Vec::from_iter(objects(cluster, resend).iter().map(|line| text(line, "outcome"))),
        ["planned", "done"]
    );
    eventually(|| java.lines().contains(&id).then_some(()).ok_or(java.lines())).await;
    assert_eq!(objects(cluster, "message read -t resent").len(), 1, "other groups get no copy");
}

/// `printMsg` must show exactly `messages`.
async fn assert_printed(admin: &mut MqAdmin, topic: &str, messages: &[Value]) {
    let printed = admin.run(&["printMsg", "-t", topic]).await;
    assert_eq!(printed.matches("MSGID: ").count(), messages.len(), "{printed}");
    for message in messages {
        let fields = [
            ("MSGID: ", "msg_id"),
            ("queueId=", "queue_id"),
            ("queueOffset=", "queue_offset"),
            ("storeTimestamp=", "stored_ms"),
            ("BODY: ", "body"),
        ];
        let parts = fields.map(|(theirs, ours)| format!("{theirs}{}", text(message, ours)));
        assert!(
            printed.lines().any(|line| parts.iter().all(|part| line.contains(part))),
            "{parts:?}: {printed}"
        );
    }
}

/// The dead letters of `group`, once there are `count`.
async fn dead_letters(client: &Client, group: &'static str, count: usize) -> Vec<ReceivedMessage> {
    let admin = client.admin();
    let listed = async move {
        loop {
            match admin
                .dead_letters(group, &DeadLetterFilter::default())
                .await
                .and_then(|mut all| all.remove(0).result)
            {
                Ok(found) if found.messages.len() == count => return found.messages,
                _ => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    tokio::spawn(timeout(PATIENCE, listed)).await.expect("no panic").expect("the dead letters in time")
}

fn objects(cluster: &Cluster, line: &str) -> Vec<Value> {
    let out = run(cluster, line).unwrap_or_else(|error| panic!("{line}: {error}"));
    out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// The output of `rmq`. After a failure, also that on standard error.
fn run(cluster: &Cluster, line: &str) -> Result<String, String> {
    let line = format!("{line} --output json --timeout 20000 --namesrv {}", cluster.namesrv());
    let ended = rmq::command().args(line.split(' ')).output().expect("the program starts");
    let [out, err] = [ended.stdout, ended.stderr].map(|bytes| String::from_utf8(bytes).expect("UTF-8"));
    if ended.status.success() { Ok(out) } else { Err(out + &err) }
}

fn text(object: &Value, name: &str) -> String {
    object[name].as_str().map_or_else(|| object[name].to_string(), str::to_owned)
}
