//! The JSON output keeps each field of the last release, and its type.

use std::{collections::BTreeSet, env, fs, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, FaultSite, Message, MessageQueue};
use rocketmq_transport::{Code, Fields, Header, Request, RequestDeadline, Transport, TransportConfig};
use serde_json::Value;
use tokio::task::JoinSet;

use crate::{process::rmq, stub_broker::StubBroker};

/// The name of a case, its command line, and the fault of the broker.
const CASES: &[(&str, &str, Option<&str>)] = &[
    ("stored", "produce --timeout 30000 --delay 600", None),
    ("retried", "produce --timeout 30000", Some("code=310,times=2,answer=2:busy")),
    ("unreplicated", "produce --timeout 30000 --topic unreplicated", None),
    ("written", "produce --timeout 30000 --oneway", None),
    ("unanswered", "produce --timeout 2000 --attempts 1", Some("code=310,never")),
    ("acked", "consume --group new --from earliest --count 1 --report-acks", None),
    (
        "not-acked",
        "consume --group new --from earliest --count 1 --report-acks",
        Some("code=200051,answer=16:no"),
    ),
    ("redelivered", "consume --group new --from earliest --count 1 --mode pull --topic %RETRY%new", None),
    ("pulled", "consume --group new --from earliest --count 1 --mode pull --body base64", None),
    ("offset", "offsets", None),
    ("no-offset", "offsets --timeout 2000", Some("code=30,never")),
    ("lag", "offsets --group committing", None),
    ("no-lag", "offsets --group new", None),
    ("route", "route", None),
];

#[tokio::test]
async fn every_released_json_field_keeps_its_name_and_its_type() {
    let cases: JoinSet<_> = CASES.iter().map(|&(name, line, fault)| fields_of(name, line, fault)).collect();
    let current: BTreeSet<_> = cases.join_all().await.into_iter().flatten().collect();
    if env::var_os("UPDATE_RELEASED").is_some() {
        fs::write(FILE, current.iter().flat_map(|field| [field, "\n"]).collect::<String>()).unwrap();
    }
    let released = fs::read_to_string(FILE).unwrap();
    let missing: Vec<_> = released.lines().filter(|field| !current.contains(*field)).collect();
    assert_eq!(missing, [""; 0]);
}

async fn fields_of(name: &str, line: &str, fault: Option<&str>) -> Vec<String> {
    let broker = EmbeddedBroker::builder()
        .topic("t", 1)
        .topic("%RETRY%new", 1)
        .replicas(1)
        .start()
        .await
        .expect("free ports");
    prepare(&broker).await;
    broker
        .set_faults(FaultSite::EveryBroker, fault.map(|fault| fault.parse().expect("a fault")))
        .expect("a broker");
    let (server, stub) = StubBroker::start(None).await;
    stub.allowed.add_permits(1);
    let namesrv =
        if name == "unreplicated" { server.local_addr().to_string() } else { broker.namesrv().to_string() };
    let topic = if line.contains("--topic") { "" } else { "--topic t" };
    let ended = rmq(&format!("{line} --namesrv {namesrv} {topic} --output json")).await;
    let mut fields = vec![format!("{name} exits with {}", ended.code.expect("no signal"))];
    for (number, line) in ended.out.lines().enumerate() {
        add(&mut fields, &format!("{name} line{}", number + 1), &serde_json::from_str(line).expect("JSON"));
    }
    fields
}

/// Stores a message, an offset, and a message in a retry topic.
async fn prepare(broker: &EmbeddedBroker) {
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings");
    let producer = client.producer("writers").build().expect("valid settings");
    let receipt = producer.send(Message::new("t", "body").with_tag("tag")).await.expect("a broker");
    let offsets = [(MessageQueue::new("t", "broker-0", 0), 0)];
    client.offsets().commit("committing", offsets).await.into_complete().expect("a broker");
    let request = Request { code: Code(310), header: &Redelivery, body: "body".into() };
    let transport = Transport::builder(TransportConfig::default()).build().expect("valid settings");
    let deadline = RequestDeadline::after(Duration::from_secs(30));
    transport.call(receipt.attempts()[0].peer(), request, deadline).await.expect("a broker");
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
        Value::String(text) if KEYWORDS.iter().any(|name| path.ends_with(name)) => &format!("{text:?}"),
        Value::String(_) => "string",
        Value::Number(number) if number.is_f64() => "float",
        Value::Number(_) => "integer",
        Value::Bool(_) => "boolean",
        Value::Null => "null",
    };
    fields.push(format!("{path}: {kind}"));
}

/// The fields whose values scripts compare.
const KEYWORDS: [&str; 5] = [".event", ".outcome", ".certainty", ".stage", ".code_id"];
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rmq/released/json.txt");
