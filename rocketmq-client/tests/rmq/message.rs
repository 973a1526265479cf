//! `rmq message` and `rmq dlq`.

use std::time::Duration;

use rocketmq_client::{
    Client, EmbeddedBroker, FaultSite, Message, MessageQueue, SendOptions, SendReceipt, StartPosition,
};
use serde_json::Value;

use crate::process::{EXPIRY_MS, PATIENCE, ProcessOutput, rmq};
#[cfg(unix)]
use crate::terminal::rmq_at_terminal;

/// Two brokers, each with one queue of the topic `t`.
struct Brokers {
    embedded: EmbeddedBroker,
    client: Client,
}

impl Brokers {
    async fn start() -> Self {
        let embedded =
            EmbeddedBroker::builder().brokers(2).topic("t", 1).delay_levels([Duration::from_millis(1)]);
        let embedded = embedded.start().await.expect("a free port");
        let client =
            Client::builder().name_servers([embedded.namesrv().clone()]).build().expect("valid settings");
        Self { embedded, client }
    }

    async fn send(&self, broker: usize, message: Message) -> SendReceipt {
        let mut options = SendOptions::default();
        options.queue = Some(MessageQueue::new("t", format!("broker-{broker}"), 0));
        let producer = self.client.producer("p").timeout(PATIENCE).build().expect("valid settings");
        producer.send_with(message, options).await.expect("a running broker")
    }

    /// Makes a dead letter of the group `g` at each of `brokers`, and returns the ids.
    async fn dead_letters(&self, brokers: &[usize]) -> Vec<String> {
        let consumer =
            self.client.pop_consumer("g", "t").start(StartPosition::Earliest).ack_timeout(PATIENCE);
        let consumer = consumer.build().expect("valid settings");
        let mut ids = Vec::new();
        for broker in brokers {
            ids.push(self.send(*broker, Message::new("t", "poison")).await.message_id().to_owned());
            consumer.receive().await.expect("a message").dead_letter("test").await.expect("a running broker");
        }
        ids
    }

    fn fail(&self, broker: usize, fault: &str) {
        self.embedded
            .set_faults(FaultSite::Broker(broker), [fault.parse().expect("a fault")])
            .expect("a broker");
    }

    /// Runs a command that must end with `code`, and have `error` on standard error.
    async fn run(&self, line: &str, code: i32, error: &str) -> ProcessOutput {
        let ended = rmq(&format!("{line} --namesrv {}", self.embedded.namesrv())).await;
        assert!(ended.code == Some(code) && ended.err.contains(error), "{line}: {ended:?}");
        ended
    }

    /// The same with JSON output. Returns the field `name` of each line.
    async fn column(&self, name: &str, line: &str, code: i32, error: &str) -> Vec<String> {
        let ended = self.run(&format!("{line} --output json"), code, error).await;
        let field =
            |line| serde_json::from_str::<Value>(line).expect("JSON")[name].as_str().expect(line).to_owned();
        ended.out.lines().map(field).collect()
    }
}

#[tokio::test]
async fn a_message_is_found_in_every_way_and_its_text_stays_text() {
    let brokers = Brokers::start().await;
    brokers.send(1, Message::new("t", "other")).await;
    let message = Message::new("t", &b"{\"a\"}\x1b[2J\n\xff"[..])
        .with_keys(["k"])
        .with_property("p", "\x1b\r")
        .unwrap();
    let sent = brokers.send(1, message).await;
    let (id, offset_id) = (sent.message_id(), sent.offset_message_id());
    for by in [
        &format!("--id {id}"),
        &format!("--id {offset_id}"),
        &format!("--id {offset_id} --broker broker-1"),
        "--key k",
        "--broker broker-1 --queue 0 --offset 1",
    ] {
        assert_eq!(
            brokers.column("offset_msg_id", &format!("message get -t t {by}"), 0, "").await,
            [offset_id]
        );
    }
    for command in ["get", "read"] {
        let out = brokers.run(&format!("message {command} -t t --key k"), 0, "").await.out;
        assert!(out.contains(r#"{"a"}\u{1b}[2J\n\xff"#) && !out.contains(['\x1b', '\r']), "{out}");
        assert!(out.contains(id) && out.contains("broker-1 queue 0 offset 1"), "{out}");
    }
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn not_found_says_what_it_proves_and_differs_from_a_broker_that_fails() {
    let brokers = Brokers::start().await;
    let sent = brokers.send(0, Message::new("t", "x").with_keys(["k"])).await;
    brokers
        .run("message get -t t --id none", 1, "not found at broker-0, broker-1. This does not prove")
        .await;
    let beyond = format!("message get -t t --id {}{:016X}", &sent.offset_message_id()[..16], 99_999);
    brokers.run(&beyond, 1, "not found at broker-0. The id names position 99999").await;
    brokers.run("message get -t t --broker broker-0 --queue 0 --offset 7", 1, "will have offset 1").await;
    brokers.fail(1, "code=12,answer=16:denied");
    brokers.run("message get -t t --id none", 1, "may be stored, but could not be read: broker-1").await;
    brokers.run(&format!("message get -t t --id {}", sent.message_id()), 0, "more copies: broker-1").await;
    assert_eq!(brokers.column("body", "message get -t t --key k", 1, "denied").await, ["x"]);
}

#[tokio::test]
async fn the_address_in_an_offset_id_of_another_cluster_is_not_asked() {
    let (ours, other) = (Brokers::start().await, Brokers::start().await);
    ours.send(0, Message::new("t", "at the same position")).await;
    let sent = other.send(0, Message::new("t", "x")).await;
    for broker in ["", "--broker broker-0"] {
        ours.run(&format!("message get -t t --id {} {broker}", sent.offset_message_id()), 1, "not found")
            .await;
    }
}

#[tokio::test]
async fn reading_covers_the_selection_commits_nothing_and_names_what_it_leaves_out() {
    let brokers = Brokers::start().await;
    for number in 0..71 {
        let message = Message::new("t", number.to_string()).with_keys(["k"]).with_tag(format!("t{number}"));
        brokers.send(number / 70, message).await;
    }
    for (selection, numbers) in [
        ("", 0..71),
        ("--key k --from 2020-01-01T00:00:00Z", 0..71),
        ("--until 2020-01-01T00:00:00Z", 0..0),
        ("--from 2999-01-01T00:00:00Z", 0..0),
        ("--last 2", 68..71),
        ("--offset 5 --count 33", 5..38),
        ("--broker broker-1 --queue 0", 70..71),
        ("--tag t40", 40..41),
    ] {
        let bodies = brokers.column("body", &format!("message read -t t {selection}"), 0, "").await;
        assert_eq!(bodies, Vec::from_iter(numbers.map(|number: u8| number.to_string())), "{selection}");
    }
    let offsets = brokers.run("offsets --topic t --group TOOLS_CONSUMER", 0, "").await;
    assert!(offsets.out.contains("committed no offset"), "{offsets:?}");
    assert_eq!(
        brokers.column("body", "message get -t t --key k", 0, "broker-0 may have more").await.len(),
        65
    );
    brokers.fail(0, "code=11,skip=1,answer=16:denied");
    let warning = "all from broker-0 queue 0 offset 32 is left out";
    assert_eq!(brokers.column("body", "message read -t t", 1, warning).await.len(), 33);
}

#[tokio::test]
async fn a_misspelled_group_is_not_said_to_have_no_dead_letters() {
    let brokers = Brokers::start().await;
    let described = brokers.run("group describe -g typo", 1, "typo").await.err;
    brokers.run("dlq list -g typo", 1, &described).await;
    brokers.run("dlq resend -g typo --mode group --yes", 1, &described).await;
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn nothing_is_resent_without_yes_or_from_an_incomplete_list() {
    let brokers = Brokers::start().await;
    brokers.run("group create -g g", 0, "").await;
    brokers.run("dlq list -g g", 0, "no dead letters").await;
    let ids = brokers.dead_letters(&[0, 0, 1]).await;
    assert_eq!(brokers.column("msg_id", "dlq list -g g --from 2020-01-01T00:00:00Z", 0, "").await, ids);
    assert_eq!(brokers.column("topic", "dlq list -g g --limit 1", 0, "broker-0 has more").await, ["t", "t"]);
    brokers.run("dlq list -g g --until 2020-01-01T00:00:00Z", 0, "no dead letters").await;
    let listed = brokers.run("dlq list -g g", 0, "").await.out;
    assert!(listed.contains(" REASON ") && listed.matches(" error ").count() == 3, "{listed}");
    let resend = "dlq resend -g g --mode group";
    let plan = brokers.run(resend, 1, "--yes").await.out;
    assert!(plan.contains("resend 3 to the group g only") && plan.contains(&ids[2]), "{plan}");
    brokers.run(&format!("{resend} --yes --limit 1"), 1, "nothing was resent").await;
    brokers.run(&format!("{resend} --yes --id {},typo", ids[0]), 1, "nothing was resent: typo").await;
    brokers.fail(1, "code=11,answer=16:denied");
    brokers.run(&format!("{resend} --yes"), 1, "nothing was resent: broker-1").await;
    assert_eq!(brokers.embedded.stored_count("%RETRY%g"), 0);
    let one = format!("{resend} --yes --broker broker-0 --id {}", ids[1]);
    assert_eq!(brokers.column("outcome", &one, 0, "").await, ["planned", "done"]);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_resend_without_a_response_is_unknown_and_is_not_repeated() {
    let brokers = Brokers::start().await;
    brokers.dead_letters(&[0, 0, 1]).await;
    brokers.fail(0, "code=36,never");
    let resend = format!("dlq resend -g g --mode group --yes --timeout {EXPIRY_MS}");
    let outcomes = brokers.column("outcome", &resend, 1, "2 of 3").await;
    assert_eq!(outcomes[3..], ["done", "unknown", "failed"]);
    brokers.embedded.wait_for_stored("%RETRY%g", 2, PATIENCE).await.unwrap();
    assert_eq!(brokers.embedded.stored_count("%RETRY%g"), 2);
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_resend_takes_as_long_as_a_distant_broker_needs_and_shows_its_progress() {
    let brokers = Brokers::start().await;
    brokers.dead_letters(&[0; 800]).await;
    brokers.fail(0, "code=36,delay=10");
    let line = format!("dlq resend -g g --mode group --yes --limit 800 --timeout {EXPIRY_MS}");
    let screen = rmq_at_terminal(&format!("{line} --namesrv {}", brokers.embedded.namesrv())).await;
    assert_eq!(brokers.embedded.wait_for_stored("%RETRY%g", 800, PATIENCE).await.unwrap().len(), 800);
    assert!(screen.contains("/800"), "{screen}");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn matches_that_exceed_a_frame_are_truncated() {
    let brokers = Brokers::start().await;
    for _ in 0..20 {
        brokers.send(0, Message::new("t", vec![b'a'; 1 << 20]).with_keys(["k"])).await;
    }
    let found = brokers.column("msg_id", "message get -t t --key k", 0, "may have more").await;
    assert!((11..16).contains(&found.len()), "{}", found.len());
}

#[cfg(unix)]
#[tokio::test]
async fn a_body_controls_no_terminal_and_is_unchanged_in_a_pipe() {
    let brokers = Brokers::start().await;
    brokers.send(0, Message::new("t", "\x1b]0;title\x07\u{9b}2J\r\té")).await;
    let line = "consume -t t --from earliest --count 1";
    assert_eq!(brokers.run(&format!("{line} -g pipe"), 0, "").await.out, "\x1b]0;title\x07\u{9b}2J\r\té\n");
    let screen = rmq_at_terminal(&format!("{line} -g screen --namesrv {}", brokers.embedded.namesrv())).await;
    assert!(screen.contains("\\u{1b}]0;title\\u{7}\\u{9b}2J\\r\té"), "{screen:?}");
}

#[tokio::test]
async fn arguments_that_name_no_message_are_refused() {
    let brokers = Brokers::start().await;
    for (line, code, error) in [
        ("message get -t t", 2, "--id"),
        ("message get -t t --id=", 2, "one word"),
        ("message get -t t --id a --key b", 2, "cannot be used with"),
        ("message get -t t --offset 1", 2, "--queue"),
        ("message get -t t --id a --broker broker-0", 2, "must be an offset id"),
        ("message get -t t --broker none --queue 0 --offset 0", 1, "broker none"),
        ("message get -t none --broker broker-0 --queue 0 --offset 0", 1, "topic not found"),
        ("message read -t t --from latest", 2, "before --until"),
        ("message read -t t --queue 9", 1, "no such queue"),
        ("dlq list -g a.b", 2, "group is invalid"),
        ("dlq resend -g g", 2, "--mode"),
    ] {
        brokers.run(line, code, error).await;
    }
}

#[tokio::test]
async fn dead_letters_are_counted_by_describe_and_the_doctor_with_a_command_that_lists_them() {
    let brokers = Brokers::start().await;
    let ids = brokers.dead_letters(&[0, 1, 1]).await;
    for line in ["group describe -g g --interval 0", "doctor -g g --watch 1"] {
        let out = brokers.run(line, 0, "").await.out;
        assert!(out.contains("dead letters: 3, the newest "), "{out}");
        assert!(out.lines().all(|line| line.chars().count() <= 100), "{out}");
        let command = out.split('`').find_map(|part| part.strip_prefix("rmq ")).expect(&out);
        assert!(rmq(command).await.out.contains(&ids[2]), "{command}");
    }
    let described: Value = brokers.run("group describe -g g --output json", 0, "").await.out.parse().unwrap();
    assert_eq!([&described, &described["brokers"][1]].map(|it| &it["dead_letters"]["count"]), [3, 2]);
    assert!(described["dead_letters"]["newest_age_ms"].as_u64().unwrap() < 600_000, "{described}");
}

#[tokio::test]
async fn a_read_says_which_brokers_it_has_read() {
    let broker = EmbeddedBroker::builder().brokers(3).topic("t", 1).start().await.unwrap();
    let options = format!("-n {} -t t", broker.namesrv());
    assert_eq!(rmq(&format!("produce {options} --count 2 --queue broker-1:0")).await.code, Some(0));
    let ended = rmq(&format!("message read {options}")).await;
    assert_eq!(ended.err, "read 2 messages: 0 from broker-0, 2 from broker-1, 0 from broker-2\n");
}
