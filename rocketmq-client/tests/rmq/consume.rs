//! `rmq consume`: its output, and which messages are delivered again.

use std::{
    collections::BTreeSet,
    fs,
    process::Output,
    time::{Duration, SystemTime},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rocketmq_client::{EmbeddedBroker, FaultSite, Message, Producer};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::process::{PATIENCE, ProcessOutput, RunningProcess, command, rmq, rmq_with_input};

/// A broker with the topic `t`, which has one queue, and a producer.
struct Cluster {
    broker: EmbeddedBroker,
    producer: Producer,
}

impl Cluster {
    /// Starts it with a message for each of `bodies`.
    async fn with(bodies: &[&[u8]]) -> Self {
        let broker = EmbeddedBroker::builder().topic("t", 1).start().await.expect("a free port");
        let producer = Producer::builder("shop")
            .namesrv(broker.namesrv().as_str())
            .timeout(PATIENCE)
            .build()
            .expect("valid settings");
        let cluster = Self { broker, producer };
        for body in bodies {
            cluster.send(Message::new("t", body.to_vec())).await;
        }
        cluster
    }

    async fn send(&self, message: Message) {
        self.producer.send(message).await.expect("it is stored");
    }

    /// The command line of a consumer that begins with the first message. It uses POP unless `args` has a
    /// mode.
    fn line(&self, args: &str) -> String {
        let namesrv = self.broker.namesrv();
        let mode = if args.contains("--mode") { "" } else { "--mode pop" };
        format!("consume --namesrv {namesrv} --topic t --group g --from earliest {mode} {args}")
    }

    async fn consume(&self, args: &str) -> ProcessOutput {
        rmq(&self.line(args)).await
    }

    /// The bodies and attempts of the `count` messages that were returned. Asserts that they are acked, and
    /// that no other is left.
    async fn rest(&self, count: usize) -> Vec<(String, u64)> {
        // A message that was not returned would come after a minute.
        let ended = self.consume(&format!("--count {count} --idle-timeout 30 --output json")).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let further = self.consume("--idle-timeout 2").await;
        assert_eq!((further.code, &*further.out), (Some(0), ""), "{further:?}");
        let message = |message: Value| {
            (
                message["body"].as_str().expect("a text").to_owned(),
                message["attempt"].as_u64().expect("a number"),
            )
        };
        let mut rest: Vec<_> = objects(&ended).into_iter().map(message).collect();
        rest.sort_unstable();
        rest
    }
}

fn objects(ended: &ProcessOutput) -> Vec<Value> {
    ended.out.lines().map(|line| serde_json::from_str(line).expect("one object per line")).collect()
}

#[tokio::test]
async fn each_line_that_was_produced_is_a_line_with_the_same_bytes() {
    let cluster = Cluster::with(&[]).await;
    let lines = b"first\r\n\xff\x00\xfe\x1b\n  last \n";
    let line =
        format!("produce --namesrv {} --topic t --file - --raw --concurrency 1", cluster.broker.namesrv());
    assert_eq!(rmq_with_input(&line, lines).await.code, Some(0));
    let line = cluster.line("--count 3");
    let Output { status, stdout, stderr } = command(line.split_whitespace()).output().await.unwrap();
    let stderr = String::from_utf8(stderr).unwrap();
    assert_eq!((status.code(), &stdout[..]), (Some(0), &lines[..]), "{stderr}");
    assert_eq!(stderr, "messages written: 3, acked: 3, returned to the brokers: 0\n");
}

#[tokio::test]
async fn a_body_in_base64_is_one_line_and_has_every_byte() {
    let bodies: [&[u8]; 3] = [b"two\nlines\n", &(0..=255).collect::<Vec<u8>>(), b"\n"];
    let cluster = Cluster::with(&bodies).await;
    let ended = cluster.consume("--count 3 --body base64").await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let decoded: Vec<_> = ended.out.lines().map(|line| BASE64_STANDARD.decode(line).unwrap()).collect();
    assert_eq!(decoded, bodies);
}

#[tokio::test]
async fn what_was_consumed_in_base64_is_produced_with_the_same_bytes() {
    let every_byte: Vec<u8> = (0..=255).collect();
    let cluster = Cluster::with(&[&every_byte, b"two\nlines"]).await;
    let consumed = cluster.consume("--count 2 --body base64").await;
    let produce = format!("produce --namesrv {} --topic u --file - --base64", cluster.broker.namesrv());
    assert_eq!(rmq_with_input(&produce, consumed.out.as_bytes()).await.code, Some(0));
    let line = cluster.line("--count 2 --body base64").replace("--topic t", "--topic u");
    let lines = |ended: &ProcessOutput| ended.out.lines().map(str::to_owned).collect::<BTreeSet<_>>();
    assert_eq!(lines(&rmq(&line).await), lines(&consumed));

    let ended = rmq_with_input(&produce, b"AAAA\nno base64\n").await;
    assert_eq!((ended.code, ended.err.contains("line 2: it is not in base64")), (Some(1), true), "{ended:?}");
}

#[tokio::test]
async fn a_json_object_has_the_properties_the_place_and_the_times_of_its_message() {
    let cluster = Cluster::with(&[]).await;
    let message = Message::new("t", "hällo").with_tag("fruit").with_keys(["k1", "k2"]);
    cluster.send(message.with_property("colour", "red").unwrap()).await;
    cluster.send(Message::new("t", &b"\xff"[..])).await;
    let ended = cluster.consume("--count 2 --output json").await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let [text, binary] = &objects(&ended)[..] else { panic!("two messages: {ended:?}") };
    for (name, value) in [
        ("topic", json!("t")),
        ("broker", json!("broker-0")),
        ("queue_id", json!(0)),
        ("queue_offset", json!(0)),
        ("attempt", json!(1)),
        ("flag", json!(0)),
        ("body", json!("hällo")),
    ] {
        assert_eq!(text[name], value, "{name}: {text}");
    }
    let properties = &text["properties"];
    assert_eq!((&properties["TAGS"], &properties["KEYS"]), (&json!("fruit"), &json!("k1 k2")), "{text}");
    assert_eq!((&properties["colour"], &properties["UNIQ_KEY"]), (&json!("red"), &text["msg_id"]), "{text}");
    assert!(text["born_ms"].as_u64() > Some(1_700_000_000_000) && text["stored_ms"].is_u64(), "{text}");
    assert!(text["born_host"].as_str().unwrap().starts_with("127.0.0.1:"), "{text}");
    assert_eq!((binary.get("body"), &binary["body_base64"]), (None, &json!("/w==")), "{binary}");
}

#[tokio::test]
async fn messages_beyond_the_count_go_to_the_next_consumer_at_once() {
    let cluster = Cluster::with(&[b"1", b"2", b"3", b"4"]).await;
    assert_eq!(cluster.consume("--count 1").await.out, "1\n");
    let bodies: Vec<_> = cluster.rest(3).await.into_iter().map(|(body, _)| body).collect();
    assert_eq!(bodies, ["2", "3", "4"]);
}

#[tokio::test]
async fn fewer_messages_than_the_count_give_code_1() {
    let cluster = Cluster::with(&[b"1"]).await;
    let ended = cluster.consume("--count 2 --idle-timeout 1").await;
    assert_eq!((ended.code, &*ended.out), (Some(1), "1\n"), "{ended:?}");
}

#[tokio::test]
async fn only_messages_with_one_of_the_tags_are_written() {
    let cluster = Cluster::with(&[]).await;
    for tag in ["fruit", "meat", "vegetable"] {
        cluster.send(Message::new("t", tag).with_tag(tag)).await;
    }
    let writes = async |filter: &str, expected: &str| {
        let line =
            cluster.line("--idle-timeout 1").replace("--group g", &format!("--group g{}", expected.len()));
        let ended = command(line.split_whitespace().chain(["--filter", filter])).output().await.unwrap();
        assert_eq!(ProcessOutput::from(ended).out, expected, "{filter}");
    };
    tokio::join!(writes("fruit || vegetable", "fruit\nvegetable\n"), writes("*", "fruit\nmeat\nvegetable\n"));
}

#[tokio::test]
async fn messages_that_are_not_acked_are_delivered_again() {
    let cluster = Cluster::with(&[b"1", b"2"]).await;
    let ended = cluster.consume("--count 2 --ack none").await;
    assert_eq!((ended.code, &*ended.out), (Some(0), "1\n2\n"), "{ended:?}");
    assert!(ended.err.contains("acked: 0, returned to the brokers: 2"), "{ended:?}");
    assert_eq!(cluster.rest(2).await, [("1".into(), 2), ("2".into(), 2)]);
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn an_interrupt_returns_the_messages_that_are_not_acked() {
    let long = "x".repeat(1 << 20);
    let cluster = Cluster::with(&[b"1", b"2", long.as_bytes()]).await;
    let mut running = RunningProcess::start(&cluster.line("--ack none --output json"));
    assert_eq!((&running.event().await["body"], &running.event().await["body"]), (&json!("1"), &json!("2")));
    // A line can be read before it counts as written. Only the next one shows that, and it does not fit into
    // the pipe.
    assert!(!running.out.get_mut().fill_buf().await.unwrap().is_empty());
    running.signal("INT").await;
    let (code, rest) = running.end().await;
    assert_eq!((code, &*rest), (Some(0), "messages written: 2, acked: 0, returned to the brokers: 3"));
    assert_eq!(cluster.rest(3).await, [("1".into(), 2), ("2".into(), 2), (long, 1)]);
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn an_interrupt_ends_a_run_whose_output_is_not_read() {
    let cluster = Cluster::with(&[&[b'x'; 1 << 20]]).await;
    let mut running = RunningProcess::start(&cluster.line(""));
    // The pipe holds less than the message, so the program is waiting for its reader.
    assert!(!running.out.get_mut().fill_buf().await.unwrap().is_empty());
    running.signal("INT").await;
    let (code, rest) = running.end().await;
    assert_eq!((code, &*rest), (Some(0), "messages written: 0, acked: 0, returned to the brokers: 1"));
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
#[cfg_attr(target_os = "linux", ignore = "long: tests/run has it")]
#[tokio::test]
async fn a_message_that_cannot_be_written_is_an_error_and_is_delivered_again() {
    let cluster = Cluster::with(&[b"1"]).await;
    let full = fs::File::options().write(true).open("/dev/full").expect("a device that is always full");
    let line = cluster.line("--idle-timeout 30");
    let child = command(line.split_whitespace()).stdout(full).spawn().unwrap();
    let full = ProcessOutput::from(child.wait_with_output().await.unwrap());
    let mut child = command(line.split_whitespace()).spawn().unwrap();
    drop(child.stdout.take());
    let closed = ProcessOutput::from(child.wait_with_output().await.unwrap());
    let reason = "error: the output cannot be written: No space left on device";
    for (ended, has_reason) in [(full, true), (closed, false)] {
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert_eq!(
            (ended.err.contains(reason), ended.err.contains("error")),
            (has_reason, has_reason),
            "{ended:?}"
        );
        assert!(ended.err.contains("written: 0, acked: 0, returned to the brokers: 1"), "{ended:?}");
    }
    assert_eq!(cluster.rest(1).await, [("1".into(), 1)], "nobody has seen it");
}

#[tokio::test]
async fn an_ack_is_no_failed_one_because_its_line_has_no_reader() {
    let cluster = Cluster::with(&[b"1"]).await;
    let delay = "code=200051,delay=300".parse().unwrap();
    cluster.broker.set_faults(FaultSite::EveryBroker, [delay]).unwrap();
    let line = cluster.line("--count 1 --output json --report-acks");
    let mut child = command(line.split_whitespace()).spawn().unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap());
    out.read_line(&mut String::new()).await.unwrap();
    drop(out);
    let ended = ProcessOutput::from(child.wait_with_output().await.unwrap());
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(ended.err.contains("written: 1, acked: 1, returned to the brokers: 0\n"), "{ended:?}");
}

#[tokio::test]
async fn an_unknown_topic_and_a_broker_that_refuses_give_code_1_and_the_reason() {
    let cluster = Cluster::with(&[b"1"]).await;
    let line = cluster.line("").replace("--topic t", "--topic missing");
    let ended = rmq(&line).await;
    assert_eq!((ended.code, &*ended.out), (Some(1), ""), "{ended:?}");
    assert!(ended.err.contains("missing"), "{ended:?}");
    let refusal = "code=200050,answer=16:the group has no permission".parse().unwrap();
    cluster.broker.set_faults(FaultSite::EveryBroker, [refusal]).unwrap();
    let ended = cluster.consume("").await;
    assert_eq!((ended.code, &*ended.out), (Some(1), ""), "{ended:?}");
    assert!(ended.err.contains("the group has no permission"), "{ended:?}");
}

#[tokio::test]
async fn a_refused_ack_is_reported_and_gives_code_1() {
    let cluster = Cluster::with(&[b"1"]).await;
    let refusal = "code=200051,answer=16:no acks".parse().unwrap();
    cluster.broker.set_faults(FaultSite::EveryBroker, [refusal]).unwrap();
    let ended = cluster.consume("--count 1").await;
    assert_eq!((ended.code, &*ended.out), (Some(1), "1\n"), "{ended:?}");
    for part in
        [" was not acked: ", "no acks", "written: 1, acked: 0, returned to the brokers: 0, failed acks: 1"]
    {
        assert!(ended.err.contains(part), "{part}: {ended:?}");
    }
}

#[tokio::test]
async fn the_end_of_each_ack_is_a_line_after_that_of_its_message() {
    let cluster = Cluster::with(&[b"1", b"2"]).await;
    let refusal = "code=200051,times=1,answer=16:no acks".parse().unwrap();
    cluster.broker.set_faults(FaultSite::EveryBroker, [refusal]).unwrap();
    for (code, acked, certainty) in [(1, false, json!("Refused")), (0, true, Value::Null)] {
        let ended = cluster.consume("--count 1 --output json --report-acks").await;
        assert_eq!(ended.code, Some(code), "{ended:?}");
        let [message, ack] = &objects(&ended)[..] else { panic!("two lines: {ended:?}") };
        for name in ["msg_id", "attempt"] {
            assert_eq!(ack[name], message[name], "{ended:?}");
        }
        assert_eq!((&ack["acked"], &ack["certainty"]), (&json!(acked), &certainty), "{ended:?}");
    }
    let text = cluster.consume("--report-acks").await;
    assert_eq!(text.code, Some(2), "{text:?}");
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn messages_are_acked_together_and_none_waits_for_the_end() {
    let cluster = Cluster::with(&[b"1", b"2"]).await;
    let mut running = RunningProcess::start(&cluster.line("--ack batch --output json --report-acks"));
    let events = [running.event().await, running.event().await, running.event().await, running.event().await];
    assert_eq!((&events[0]["body"], &events[1]["body"]), (&json!("1"), &json!("2")));
    assert_eq!((&events[2]["acked"], &events[3]["acked"]), (&json!(true), &json!(true)));
    running.signal("INT").await;
    let (code, rest) = running.end().await;
    assert_eq!((code, &*rest), (Some(0), "messages written: 2, acked: 2, returned to the brokers: 0"));
}

#[tokio::test]
async fn a_group_in_pull_mode_continues_after_the_last_acked_message() {
    let cluster = Cluster::with(&[b"1", b"2", b"3"]).await;
    for (args, written) in [
        ("--count 2 --ack none", "1\n2\n"),
        ("--count 2", "1\n2\n"),
        ("--idle-timeout 2 --ack batch", "3\n"),
        ("--idle-timeout 2", ""),
    ] {
        let ended = cluster.consume(&format!("--mode pull {args}")).await;
        assert_eq!((ended.code, &*ended.out), (Some(0), written), "{args}: {ended:?}");
    }
}

#[tokio::test]
async fn a_new_group_in_pull_mode_begins_at_a_time() {
    let cluster = Cluster::with(&[b"old"]).await;
    let between = humantime::format_rfc3339_millis(SystemTime::now() + Duration::from_millis(2)).to_string();
    tokio::time::sleep(Duration::from_millis(5)).await;
    cluster.send(Message::new("t", "new")).await;
    let line = cluster.line("--mode pull --idle-timeout 2").replace("earliest", &between);
    assert_eq!(rmq(&line).await.out, "new\n");
}

#[tokio::test]
async fn options_that_only_the_other_mode_has_are_refused_with_its_name() {
    let cluster = Cluster::with(&[]).await;
    for (line, fault) in [
        (cluster.line("").replace("earliest", "2026-05-01T12:00:00Z"), "needs --mode pull"),
        (cluster.line("--mode pull --output json --report-acks"), "needs --mode pop"),
    ] {
        let ended = rmq(&line).await;
        assert_eq!((ended.code, ended.err.contains(fault)), (Some(2), true), "{ended:?}");
    }
}
