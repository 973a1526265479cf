//! `rmq consume --mode group`.

use std::{ops::Range, time::Duration};

use rocketmq_client::{
    Client, EmbeddedBroker, FaultSite, GroupConsumer, Message, MessageFilter, MessageQueue, Producer,
    SendOptions,
};
use serde_json::Value;
use tempfile::tempdir;
use tokio::{io::AsyncBufReadExt as _, time::timeout};

use crate::{
    fixtures::file_in,
    process::{PATIENCE, ProcessOutput, RunningProcess, command, rmq, until},
};

/// A broker with the topics `t` and `u`, and a producer.
struct Cluster {
    broker: EmbeddedBroker,
    client: Client,
    producer: Producer,
}

impl Cluster {
    async fn with_queues(queues: u32) -> Self {
        let broker =
            EmbeddedBroker::builder().topic("t", queues).topic("u", queues).delay_levels([Duration::ZERO]);
        let broker = broker.start().await.expect("a free port");
        let client = Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings");
        let producer = client.producer("shop").timeout(PATIENCE).build().expect("valid settings");
        Self { broker, client, producer }
    }

    async fn send(&self, topic: &'static str, numbers: Range<u32>) {
        for number in numbers {
            let tag = if number % 2 == 0 { "even" } else { "odd" };
            self.producer
                .send(Message::new(topic, number.to_string()).with_tag(tag))
                .await
                .expect("it is stored");
        }
    }

    fn line(&self, args: &str) -> String {
        format!("consume --namesrv {} --mode group --topic t --group g {args}", self.broker.namesrv())
    }

    async fn consume(&self, args: &str) -> ProcessOutput {
        timeout(PATIENCE, rmq(&self.line(args))).await.expect("the program ends")
    }

    /// The bodies of a successful run, in their order.
    async fn numbers(&self, args: &str) -> Vec<u32> {
        let ended = self.consume(args).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.out.lines().map(|line| line.parse().expect("a number")).collect()
    }

    /// Another member of the group.
    fn member(&self) -> GroupConsumer {
        self.client.group_consumer("g").subscribe("t", MessageFilter::All).build().expect("valid settings")
    }
}

async fn next_body(running: &mut RunningProcess) -> Value {
    timeout(PATIENCE, running.event()).await.expect("one more message")
}

#[tokio::test]
async fn all_topics_are_filtered_and_the_next_run_continues_after_the_last_line() {
    let cluster = Cluster::with_queues(2).await;
    cluster.send("t", 0..6).await;
    cluster.send("u", 6..12).await;
    let mut numbers = cluster.numbers("--topic u --filter even||none --count 4").await;
    numbers.extend(cluster.numbers("--topic u --filter even||none --idle-timeout 1").await);
    numbers.sort_unstable();
    assert_eq!(numbers, [0, 2, 4, 6, 8, 10]);
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn it_takes_its_share_beside_another_member_and_returns_it_at_an_interrupt() {
    let cluster = Cluster::with_queues(2).await;
    let other = cluster.member();
    let queues = || other.assignment().iter().filter(|queue| queue.topic() == "t").count();
    other.start().await.unwrap();
    until(|| queues() == 2).await;
    let mut running = RunningProcess::start(&cluster.line(""));
    until(|| queues() == 1).await;
    let next = async || {
        let delivery = timeout(PATIENCE, other.receive()).await.unwrap().unwrap();
        let number: u64 = serde_json::from_slice(delivery.body()).unwrap();
        delivery.ack();
        number
    };
    cluster.send("t", 0..2).await;
    assert_eq!(next_body(&mut running).await, 1 - next().await);
    // A line can be read before it counts as written. Only the next one shows that, and it does not fit into
    // the pipe.
    let kept = other.assignment().iter().find(|queue| queue.topic() == "t").unwrap().id();
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new("t", "broker-0", 1 - kept));
    let long = Message::new("t", format!("4{}", " ".repeat(1 << 20)));
    cluster.producer.send_with(long, options).await.unwrap();
    assert!(!timeout(PATIENCE, running.out.get_mut().fill_buf()).await.unwrap().unwrap().is_empty());
    running.signal("INT").await;
    let (code, err) = running.end().await;
    assert!(code == Some(0) && err.contains("messages written: 1, acked: 1"), "{code:?} {err}");
    cluster.send("t", 2..4).await;
    assert_eq!(next().await + next().await + next().await, 2 + 3 + 4);
}

#[tokio::test]
async fn a_message_that_another_member_has_failed_has_its_topic_and_attempt() {
    let cluster = Cluster::with_queues(1).await;
    cluster.send("t", 0..1).await;
    let other = cluster.member();
    timeout(PATIENCE, other.receive()).await.unwrap().unwrap().retry().await.unwrap();
    other.shutdown(PATIENCE).await;
    cluster.broker.wait_for_stored("%RETRY%g", 1, PATIENCE).await.unwrap();
    let ended = cluster.consume("--idle-timeout 1 --output json").await;
    let message: Value = serde_json::from_str(&ended.out).unwrap_or_else(|_| panic!("{ended:?}"));
    assert_eq!([&message["topic"], &message["queue_topic"]], ["t", "%RETRY%g"]);
    assert_eq!(message["attempt"], 2);
}

#[tokio::test]
async fn an_ordered_run_releases_its_queue_for_the_next_one() {
    let cluster = Cluster::with_queues(1).await;
    cluster.send("t", 0..6).await;
    assert_eq!(cluster.numbers("--ordered --count 3").await, [0, 1, 2]);
    assert_eq!(cluster.numbers("--ordered --count 3").await, [3, 4, 5]);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_member_that_cannot_join_or_lock_does_not_report_an_empty_topic() {
    let fails = async |code: u16| {
        let cluster = Cluster::with_queues(1).await;
        cluster.send("t", 0..1).await;
        let fault = format!("code={code},answer=1:broken").parse().unwrap();
        cluster.broker.set_faults(FaultSite::EveryBroker, [fault]).unwrap();
        let ended = cluster.consume("--ordered --idle-timeout 1").await;
        assert!(ended.code == Some(1) && ended.err.contains("broken"), "request {code}: {ended:?}");
    };
    tokio::join!(fails(34), fails(38), fails(41));
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
#[cfg_attr(unix, ignore = "long: tests/run has it")]
async fn a_queue_that_a_killed_member_has_locked_is_not_reported_as_empty() {
    let cluster = Cluster::with_queues(1).await;
    cluster.send("t", 0..1).await;
    let mut running = RunningProcess::start(&cluster.line("--ordered"));
    next_body(&mut running).await;
    running.signal("KILL").await;
    running.end().await;
    cluster.send("t", 1..2).await;
    let ended = cluster.consume("--ordered --idle-timeout 1").await;
    assert!(ended.code == Some(1) && ended.err.contains("there may be more messages"), "{ended:?}");
    assert!(ended.err.contains("lock"), "{ended:?}");
}

#[tokio::test]
async fn a_message_that_cannot_be_written_stays_in_its_queue() {
    let cluster = Cluster::with_queues(1).await;
    let mut child = command(cluster.line("--from earliest").split_whitespace()).spawn().unwrap();
    drop(child.stdout.take());
    cluster.send("t", 0..2).await;
    timeout(PATIENCE, child.wait()).await.unwrap().unwrap();
    assert_eq!(cluster.numbers("--count 2").await, [0, 1]);
    assert_eq!(cluster.broker.stored_count("%RETRY%g"), 0);
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn a_broadcasting_member_holds_its_file_and_loses_nothing_when_it_is_killed() {
    let cluster = Cluster::with_queues(1).await;
    let folder = tempdir().expect("a temporary folder");
    let path = file_in(&folder, "offsets.json");
    let broadcast = format!("--broadcast {path}");
    cluster.send("t", 0..3).await;
    assert_eq!(cluster.numbers(&format!("{broadcast} --from earliest --count 2")).await, [0, 1]);
    let mut running = RunningProcess::start(&cluster.line(&broadcast));
    assert_eq!(next_body(&mut running).await, 2);

    let second = cluster.consume(&broadcast).await;
    assert_eq!(second.code, Some(1), "{second:?}");
    assert!(second.err.contains(&path) && second.err.contains("is using it"), "{second:?}");

    running.signal("KILL").await;
    running.end().await;
    cluster.send("t", 3..5).await;
    let rest = cluster.numbers(&format!("{broadcast} --idle-timeout 1")).await;
    assert!(rest == [2, 3, 4] || rest == [3, 4], "{rest:?}");
}

#[tokio::test]
async fn a_file_with_offsets_of_other_brokers_gets_a_warning() {
    let (cluster, folder) = (Cluster::with_queues(1).await, tempdir().expect("a temporary folder"));
    let path = file_in(&folder, "offsets.json");
    let line = format!("--broadcast {path} --from earliest --count 1");
    cluster.send("t", 0..1).await;
    assert!(!cluster.consume(&line).await.err.contains("warning"));
    let offsets = r#"[{"topic":"t","broker":"renamed","queue":0,"offset":1}]"#;
    std::fs::write(&path, format!(r#"{{"version":1,"group":"g","offsets":{offsets}}}"#)).unwrap();
    let ended = cluster.consume(&line).await;
    assert!(ended.err.starts_with("warning: the file has offsets for brokers that are not in"), "{ended:?}");
    assert!(ended.err.contains("renamed") && ended.out == "0\n", "{ended:?}");
}

#[tokio::test]
async fn arguments_of_another_mode_are_refused() {
    let cluster = Cluster::with_queues(1).await;
    let in_mode = |mode, args| cluster.line(args).replace("--mode group", mode);
    for (line, reason) in [
        (in_mode("", "--topic u"), "more than one --topic needs --mode group"),
        (in_mode("", "--ordered"), "--ordered needs --mode group"),
        (in_mode("--mode pull", "--broadcast file"), "--broadcast needs --mode group"),
        (cluster.line("--ack none"), "--ack none needs"),
        (cluster.line("--output json --report-acks"), "needs --mode pop"),
        (cluster.line("--topic a.b"), "topic"),
        (cluster.line("--filter ||"), "filter"),
    ] {
        let ended = timeout(PATIENCE, rmq(&line)).await.expect(&line);
        assert!(ended.code == Some(2) && ended.err.contains(reason), "{line}: {ended:?}");
    }
}
