//! The JSON output keeps each recorded field, and its type. Each command keeps its exit codes.

use std::{collections::BTreeSet, env, fs, time::Duration};

use futures_util::{StreamExt as _, stream};
use rocketmq_client::{Client, EmbeddedBroker, FaultSite, Message, MessageQueue, StartPosition};
use rocketmq_transport::{
    Code, Fields, Header, Request, RequestDeadline, Server, Transport, TransportConfig,
};
use serde_json::{Value, json};

use self::Setup::{Canned, DeadLetter, Embedded, Input, Unreplicated};
use crate::{
    explain::LINE,
    process::{ProcessOutput, rmq, rmq_with_input},
    stub_broker::{StubBroker, canned},
};

/// A name, a command line, and what the command finds.
type Case = (&'static str, &'static str, Setup);

/// What a command finds. The faults of an embedded broker are separated by blanks.
#[derive(Clone, Copy)]
enum Setup {
    /// The broker of [`prepare`], with these faults.
    Embedded(&'static str),
    /// The same, with a dead letter of the group `dead`.
    DeadLetter(&'static str),
    /// A broker whose replica is missing.
    Unreplicated,
    /// A broker that tells what the embedded one does not: its statistics, and the state of a member. It
    /// fails requests with these codes.
    Canned(&'static [i32]),
    /// No broker, and this standard input.
    Input(&'static str),
}

/// These run with `--output json`. Those that wait for their timeout come first.
#[rustfmt::skip]
const JSON_CASES: &[Case] = &[
    ("unanswered", "produce -t t --timeout 5s --attempts 1", Embedded("code=310,never")),
    ("no-offset", "offsets -t t --timeout 5s", Embedded("code=30,never")),
    ("maybe-created", "group create -g new --timeout 5s", Embedded("code=200,never")),
    ("maybe-resent", "dlq resend -g dead --mode group --yes --timeout 5s", DeadLetter("code=36,never")),
    ("unconfirmed", "produce -t t --transaction commit --commit-wait 0 --timeout 5s", Embedded("code=37,answer=2:busy")),
    ("stored", "produce -t t --delay 600", Embedded("")),
    ("retried", "produce -t t", Embedded("code=310,times=2,answer=2:busy")),
    ("unreplicated", "produce -t unreplicated --accept-not-durable", Unreplicated),
    ("written", "produce -t t --oneway", Embedded("")),
    ("submitted", "produce -t t --sharding-key k", Embedded("")),
    ("halted", "produce -t t --sharding-key k --file Cargo.toml", Embedded("code=310,answer=16:no")),
    ("logged", "produce -t t --attempts 1 --log-format json", Embedded("code=310,answer=16:no")),
    ("acked", "consume -t t -g new --from earliest --count 1 --report-acks", Embedded("")),
    ("not-acked", "consume -t t -g new --from earliest --count 1 --report-acks", Embedded("code=200051,answer=16:no")),
    ("redelivered", "consume -t %RETRY%new -g new --from earliest --count 1 --mode pull", Embedded("")),
    ("pulled", "consume -t t -g new --from earliest --count 1 --mode pull --body base64", Embedded("")),
    ("shared", "consume -t t -g sharing --from earliest --count 1 --mode group", Embedded("")),
    ("copied", "copy -t t -g copying --to-topic %RETRY%new", Embedded("")),
    ("moved", "copy -t t -g copying --to-topic u --create --groups committing --brokers broker-0 --to-brokers broker-0", Embedded("")),
    ("offset", "offsets -t t", Embedded("")),
    ("lag", "offsets -t t -g committing", Embedded("")),
    ("no-lag", "offsets -t t -g new", Embedded("")),
    ("route", "route -t t", Embedded("")),
    ("topic-names", "topic list", Embedded("")),
    ("topic-settings", "topic describe -t t", Embedded("")),
    ("cluster", "cluster", Canned(&[])),
    ("no-statistics", "cluster", Embedded("")),
    ("no-cluster", "cluster", Embedded("code=28,answer=16:no")),
    ("healthy", "doctor -t t -g new --pop", Embedded("")),
    ("finding", "doctor -t missing", Embedded("")),
    ("explained", "explain", Input(LINE)),
    ("explained-in-time", "explain", Input(DATED_LOG)),
    ("explained-text", "explain", Input("error: RMQ-C03 topic not found: orders")),
    ("code", "explain RMQ-T01", Input("")),
    ("cause", "explain peer-silent", Input("")),
    ("event", "explain handler_failed", Input("")),
    ("doctor-finding", "explain stuck-offsets", Input("")),
    ("created", "group create -g new", Embedded("")),
    ("not-created", "group create -g new", Embedded("code=200,answer=16:no")),
    ("deletion-plan", "group delete -g committing", Embedded("")),
    ("deleted", "group delete -g committing --yes", Embedded("code=207,answer=0")),
    ("not-deleted", "group delete -g committing --yes", Embedded("code=207,answer=16:no")),
    ("described", "group describe -g committing", Embedded("")),
    ("member", "group describe -g running", Canned(&[202])),
    ("silent-member", "group describe -g running", Canned(&[202, 307])),
    ("not-described", "group describe -g committing", Embedded("code=203,answer=16:no")),
    ("groups", "group list", Canned(&[])),
    ("readers", "group list -t t --lag", Embedded("")),
    ("nothing-stranded", "group recover -g committing", Embedded("")),
    ("reset-plan", "group reset -g committing -t t --to latest", Embedded("")),
    ("reset", "group reset -g committing -t t --to latest --yes", Embedded("code=222,answer=206")),
    ("not-reset", "group reset -g committing -t t --to latest --yes", Embedded("code=222,answer=16:no")),
    ("topic-plan", "topic delete -t t", Embedded("")),
    ("topic-deleted", "topic delete -t t --yes", Embedded("code=215,answer=0 code=216,answer=0")),
    ("topic-kept", "topic delete -t t --yes", Embedded("code=215,answer=16:no")),
    ("found", "message get -t t --broker broker-0 --queue 0 --offset 0", Embedded("")),
    ("not-found", "message get -t t --broker broker-0 --queue 0 --offset 9", Embedded("")),
    ("tracked", "message track -t t --key key", Embedded("")),
    ("not-tracked", "message track -t t --key key", Embedded("code=14,answer=16:no")),
    ("read", "message read -t t --body base64", Embedded("")),
    ("not-read", "message read -t t", Embedded("code=11,answer=16:no")),
    ("dead", "dlq list -g dead", DeadLetter("")),
    ("not-dead", "dlq list -g dead --id missing", DeadLetter("")),
    ("resend-plan", "dlq resend -g dead --mode group", DeadLetter("")),
    ("resent", "dlq resend -g dead --mode group --yes", DeadLetter("")),
    ("not-resent", "dlq resend -g dead --mode group --yes", DeadLetter("code=36,answer=16:no")),
];

/// Only the exit codes of these are recorded.
const TEXT_CASES: &[Case] = &[
    ("completions", "completions bash", Input("")),
    ("id", "id 7F00000100002A9F0000000000001000", Input("")),
    ("invalid", "id --unknown", Input("")),
    ("no-code", "explain RMQ-T99", Input("")),
    ("no-handle", "recall nonsense", Embedded("")),
    ("not-requested", "request -t t --body x", Embedded("code=310,answer=16:no")),
    ("no-route", "route -t missing", Embedded("")),
    ("topics", "topic list", Embedded("")),
    ("topic-created", "topic create -t new", Embedded("")),
    ("topic-exists", "topic create -t t", Embedded("")),
];

#[tokio::test]
async fn every_released_json_field_keeps_its_name_and_its_type() {
    let (json, text) = (JSON_CASES.iter().map(|case| (case, "--output json")), TEXT_CASES.iter());
    let runs = json.chain(text.map(|case| (case, ""))).map(|(case, output)| fields_of(case, output));
    // All at once would starve each other.
    let current: Vec<_> = stream::iter(runs).buffer_unordered(8).concat().await;
    let current: BTreeSet<_> = current.iter().map(String::as_str).collect();
    if env::var_os("UPDATE_RELEASED").is_some() {
        fs::write(FILE, current.iter().flat_map(|field| [field, "\n"]).collect::<String>()).unwrap();
    }
    let released = fs::read_to_string(FILE).unwrap();
    let missing: Vec<_> = released.lines().filter(|field| !current.contains(field)).collect();
    assert_eq!(missing, [""; 0]);
}

#[tokio::test]
async fn every_command_with_json_output_has_a_case() {
    let (mut commands, mut with_json) = (vec![String::new()], BTreeSet::new());
    while let Some(command) = commands.pop() {
        let help = rmq(&format!("{command} --help")).await.out;
        let list = help.lines().skip_while(|line| *line != "Commands:").skip(1);
        let rows = list.map_while(|line| line.strip_prefix("  "));
        let names = rows.filter_map(|row| row.split(' ').next()).filter(|name| !["", "help"].contains(name));
        commands.extend(names.map(|name| format!("{command}{name} ")));
        if help.lines().any(|line| line.trim_start().starts_with("--output <")) {
            with_json.insert(command);
        }
    }
    let command_of = |(_, line, _): &Case| {
        with_json.iter().find(|command| format!("{line} ").starts_with(*command)).expect(line).clone()
    };
    assert_eq!(with_json, JSON_CASES.iter().map(command_of).collect());
}

async fn fields_of(&(name, line, setup): &Case, output: &str) -> Vec<String> {
    let ended = run(&format!("{line} {output}"), setup).await;
    let mut fields = vec![format!("{name} exits with {}", ended.code.expect("no signal"))];
    let parse = |line| serde_json::from_str::<Value>(line).unwrap_or_else(|_| panic!("{name}: {ended:?}"));
    if !output.is_empty() {
        for (number, line) in ended.out.lines().enumerate() {
            add(&mut fields, &format!("{name} line{}", number + 1), &parse(line));
        }
    }
    if line.contains("--log-format json") {
        let failure = ended.err.lines().find(|line| line.contains("send failed")).expect(&ended.err);
        add(&mut fields, &format!("{name} log"), &parse(failure));
    }
    fields
        .retain(|field| !OPTIONAL_LOG_FIELDS.iter().any(|name| field.contains(&format!(".fields.{name}:"))));
    fields
}

async fn run(line: &str, setup: Setup) -> ProcessOutput {
    let at = async |namesrv: String| rmq(&format!("{line} --namesrv {namesrv}")).await;
    match setup {
        Input(input) => rmq_with_input(line, input.as_bytes()).await,
        Unreplicated => {
            let (server, stub) = StubBroker::start(None).await;
            stub.allowed.add_permits(1);
            at(server.local_addr().to_string()).await
        }
        Canned(failing) => {
            let [namesrv, _broker] = canned_cluster(failing, json!({})).await;
            at(namesrv.local_addr().to_string()).await
        }
        Embedded(faults) | DeadLetter(faults) => {
            let broker = prepare(setup).await;
            for site in [FaultSite::NameServer, FaultSite::EveryBroker] {
                let faults = faults.split_whitespace().map(|fault| fault.parse().expect("a fault"));
                broker.set_faults(site, faults).expect("a server");
            }
            at(broker.namesrv().to_string()).await
        }
    }
}

/// A master and a replica with a message in `t`, an offset of the group `committing`, and a message in a
/// retry topic.
async fn prepare(setup: Setup) -> EmbeddedBroker {
    let broker = EmbeddedBroker::builder().topic("t", 1).topic("%RETRY%new", 1).replicas(1);
    let broker = broker.transaction_check_interval(Duration::from_secs(3_600));
    let broker = broker.start().await.expect("free ports");
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings");
    let producer = client.producer("writers").timeout(TIMEOUT).build().expect("valid settings");
    let receipt =
        producer.send(Message::new("t", "body").with_tag("tag").with_keys(["key"])).await.expect("a broker");
    let offsets = [(MessageQueue::new("t", "broker-0", 0), 0)];
    client.offsets().timeout(TIMEOUT).commit("committing", offsets).await.into_complete().expect("a broker");
    let request = Request { code: Code(310), header: &Redelivery, body: "body".into() };
    let transport = Transport::builder(TransportConfig::default()).build().expect("valid settings");
    let deadline = RequestDeadline::after(TIMEOUT);
    transport.call(receipt.attempts()[0].peer(), request, deadline).await.expect("a broker");
    if let DeadLetter(_) = setup {
        let consumer = client.pop_consumer("dead", "t").start(StartPosition::Earliest).ack_timeout(TIMEOUT);
        let consumer = consumer.build().expect("valid settings");
        consumer.receive().await.expect("a message").dead_letter("test").await.expect("a broker");
    }
    broker
}

/// A name server and its broker, at which the group has one member that owns one queue, and reports
/// this `progress` in it.
pub(crate) async fn canned_cluster(failing: &[i32], progress: Value) -> [Server; 2] {
    let statistics = json!({"table": {
        "brokerVersionDesc": "V5_5_0", "putTps": "1.5", "getTransferredTps": "1.5", "commitLogDiskRatio": "0.5",
    }});
    let subscription = json!({"topic": "t", "subString": "*", "expressionType": "TAG"});
    let members = json!({
        "connectionSet": [{"clientId": "m", "clientAddr": "m:1", "language": "JAVA"}],
        "subscriptionTable": {"t": subscription}, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
    });
    let properties = json!({"messageModel": "CLUSTERING", "PROP_CONSUME_TYPE": "CONSUME_PASSIVELY", "PROP_CONSUMEORDERLY": "false"});
    // Brokers write objects as keys.
    let queue = json!({"brokerName": "a", "queueId": 0, "topic": "t"});
    let member = format!(
        r#"{{"properties":{properties},"subscriptionSet":[{subscription}],"mqTable":{{{queue}:{progress}}}}}"#
    );
    let offsets = format!(r#"{{"offsetTable":{{{queue}:{{"brokerOffset":1,"consumerOffset":1}}}}}}"#);
    let groups = json!({"subscriptionGroupTable": {"running": {"groupName": "running"}}}).to_string();
    let bodies = [
        (28, statistics.to_string()),
        (201, groups),
        (202, json!({"offsetTable": {}}).to_string()),
        (203, members.to_string()),
        (208, offsets),
        (307, member),
    ];
    let bodies =
        bodies.map(|(code, body)| (code, if failing.contains(&code) { String::new() } else { body }));
    let broker = canned(513, bodies).await;
    let entry = json!({"cluster": "c", "brokerName": "a", "brokerAddrs": {"0": broker.local_addr()}});
    let cluster = json!({"brokerAddrTable": {"a": entry}, "clusterAddrTable": {"c": ["a"]}});
    let queues = json!({"brokerName": "a", "perm": 6, "readQueueNums": 1, "writeQueueNums": 1});
    let route = json!({"brokerDatas": [entry], "queueDatas": [queues]});
    [canned(513, [(105, route.to_string()), (106, cluster.to_string())]).await, broker]
}

/// The header with which a Java consumer sends a message to its retry topic.
struct Redelivery;

impl Header for Redelivery {
    fn write(&self, fields: &mut Fields<'_>) {
        for (name, value) in
            [("a", "new"), ("b", "%RETRY%new"), ("c", "TBW102"), ("i", "RETRY_TOPIC\u{1}t\u{2}")]
        {
            fields.str(name, value);
        }
        for name in ["d", "e", "f", "g", "h"] {
            fields.int(name, 0);
        }
    }
}

fn add(fields: &mut Vec<String>, path: &str, value: &Value) {
    let kind = match value {
        // The stages of a send depend on what is ready when it starts.
        Value::Object(_) if path.ends_with(".stages_us") => "object",
        Value::Object(members) => {
            return members.iter().for_each(|(name, value)| add(fields, &format!("{path}.{name}"), value));
        }
        Value::Array(items) => return items.iter().for_each(|item| add(fields, &format!("{path}[]"), item)),
        // The outcome of a group of failures is a sentence.
        Value::String(text) if !text.contains(' ') && KEYWORDS.iter().any(|name| path.ends_with(name)) => {
            &format!("{text:?}")
        }
        Value::String(_) => "string",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::Bool(_) => "boolean",
        Value::Null => "null",
    };
    fields.push(format!("{path}: {kind}"));
}

/// The fields whose values scripts compare.
const KEYWORDS: &[&str] = &[
    ".event",
    ".outcome",
    ".certainty",
    ".stage",
    ".code_id",
    ".cause",
    ".plan",
    ".step",
    "[].status",
    ".finding",
    ".level",
    ".target",
];
/// Whether a log line has these depends on timing.
const OPTIONAL_LOG_FIELDS: &[&str] = &[
    "route_ms",
    "admission_ms",
    "connect_ms",
    "signing_ms",
    "before_write_ms",
    "writing_ms",
    "last_heard_ms",
    "client_stalled_ms",
    "in_flight",
];
/// A failure with a time, and a line that is cut.
const DATED_LOG: &str = "2026-12-01T10:00:00Z WARN rocketmq::request: send failed: connection refused \
    code_id=\"RMQ-T06\" stage=\"Connect\" certainty=\"NotSent\" elapsed_ms=1 connect_ms=1\n\
    WARN rocketmq::request: send failed: deadline expired code_id=\"RMQ-T01\" stage=\"Awai";
const TIMEOUT: Duration = Duration::from_secs(60);
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rmq/released/json.txt");
