//! `rmq produce`: the messages it sends, and the stages in which sends fail.

use std::{collections::BTreeMap, fs, net::TcpListener};

use rocketmq_client::{AutoCreateTopics, EmbeddedBroker, FaultSite, StoredMessage};
use rocketmq_transport::AclSigner;
use serde_json::Value;
use tempfile::tempdir;

use crate::{
    fixtures::{closed_port, file_in},
    process::{EXPIRY_MS, command, rmq, rmq_with_input},
    stub_broker::StubBroker,
};

fn bodies(stored: &[StoredMessage]) -> Vec<Vec<u8>> {
    let mut bodies: Vec<_> = stored.iter().map(|message| message.body.to_vec()).collect();
    bodies.sort_unstable();
    bodies
}

#[tokio::test]
async fn each_line_of_raw_input_is_one_message_and_an_empty_line_fails() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let line = format!("produce --namesrv {} --topic orders --file - --raw --output json", broker.namesrv());
    let ended = rmq_with_input(&line, b"first\r\n\n\xff\x00\xfe\nlast").await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert_eq!(bodies(&broker.stored("orders")), [&b"first\r"[..], b"last", b"\xff\x00\xfe"]);
    let (events, summary) = ended.events();
    let outcomes: Vec<_> = events.iter().map(|event| event["outcome"].as_str().unwrap()).collect();
    assert_eq!(outcomes, ["stored", "failed", "stored", "stored"]);
    let failed = &events[1];
    assert_eq!((&failed["stage"], &failed["certainty"]), (&Value::from("Route"), &Value::from("Refused")));
    assert_eq!((&failed["code_id"], &failed["attempts"]), (&Value::from("RMQ-C01"), &serde_json::json!([])));
    assert!(failed["message"].as_str().unwrap().contains("the body is empty"), "{failed}");
    assert_eq!(summary["stage"], serde_json::json!({ "Route": 1 }));
    assert_eq!(summary["certainty"], serde_json::json!({ "Refused": 1 }));
}

#[tokio::test]
async fn a_line_longer_than_a_body_fails_and_the_other_lines_are_sent() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let line = format!("produce --namesrv {} --topic t --file - --output json", broker.namesrv());
    let input = [&b"a\n"[..], &vec![b'x'; (4 << 20) + 1], b"\n", &vec![b'y'; 4 << 20], b"\nb\n"].concat();
    let ended = rmq_with_input(&line, &input).await;
    assert_eq!(ended.code, Some(1), "{}", ended.err);
    let lengths: Vec<_> = bodies(&broker.stored("t")).iter().map(Vec::len).collect();
    assert_eq!(lengths, [1, 1, 4 << 20]);
    let failed = &ended.events().0[1];
    assert!(failed["message"].as_str().unwrap().contains("4194305 bytes, at most 4194304"), "{failed}");
    assert_eq!(failed["code_id"], "RMQ-C01");
}

#[tokio::test]
async fn an_empty_input_sends_nothing_and_succeeds() {
    let ended = rmq_with_input("produce --embedded --file - --output json", b"").await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert_eq!(ended.events().1["messages"], 0);
}

#[tokio::test]
async fn body_keys_and_tag_are_stored_with_both_header_encodings_and_several_name_servers() {
    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 2).start().await.unwrap();
    let (_socket, dead) = closed_port();
    for header in ["json", "binary"] {
        let line = format!(
            "produce --namesrv {dead};{} --topic t --body hällo --key k1 --key k2 --tag fruit --count 4 --header {header}",
            broker.namesrv()
        );
        let ended = rmq(&line).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let stored = broker.stored("t");
    assert_eq!(stored.len(), 8);
    let mut by_broker = BTreeMap::<_, usize>::new();
    for message in &stored {
        assert_eq!(message.body, "hällo".as_bytes());
        assert_eq!(
            (&message.keys[..], message.tag.as_deref()),
            (&["k1".into(), "k2".into()][..], Some("fruit"))
        );
        assert_eq!(message.unique_key.as_ref().map(String::len), Some(32));
        *by_broker.entry(message.queue.broker()).or_default() += 1;
    }
    assert_eq!(by_broker.into_values().collect::<Vec<_>>(), [4, 4]);
}

#[tokio::test]
async fn bodies_are_compressed_in_the_given_format() {
    let broker = EmbeddedBroker::start().await.unwrap();
    for format in ["zlib", "lz4", "zstd"] {
        let line =
            format!("produce --namesrv {} --topic t --size 5000 --compress {format}", broker.namesrv());
        let ended = rmq(&line).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let mut flags: Vec<_> = broker.stored("t").iter().map(|message| message.sys_flag).collect();
    flags.sort_unstable();
    assert_eq!(flags, [0x101, 0x201, 0x301]);
}

#[tokio::test]
async fn messages_have_the_given_properties_and_are_in_the_given_queue() {
    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 4).start().await.unwrap();
    let produce = |args: &str| format!("produce --namesrv {} --topic t --body x {args}", broker.namesrv());
    let line = produce("--count 3 --queue broker-1:2 --property colour=red --property formula=a=b");
    let ended = rmq(&line).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let stored = broker.stored("t");
    assert_eq!(stored.len(), 3);
    for message in stored {
        assert_eq!((message.queue.broker(), message.queue.id()), ("broker-1", 2));
        assert_eq!((&*message.properties["colour"], &*message.properties["formula"]), ("red", "a=b"));
    }
    let ended = rmq(&produce("--queue broker-1:4")).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains("no such queue: t@broker-1:4"), "{ended:?}");
}

#[tokio::test]
async fn only_committed_transactions_deliver_their_messages() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    for end in ["rollback", "commit"] {
        let line =
            format!("produce --namesrv {} --topic t --body {end} --transaction {end}", broker.namesrv());
        let ended = rmq(&line).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let line =
        format!("consume --namesrv {} --topic t --group g --from earliest --count 1", broker.namesrv());
    let ended = rmq(&format!("{line} --idle-timeout 20")).await;
    assert_eq!((ended.code, &*ended.out), (Some(0), "commit\n"), "{ended:?}");
    assert_eq!(broker.stored_count("t"), 1);
}

#[tokio::test]
async fn messages_share_requests_with_automatic_batches() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    // It counts the requests.
    broker.set_faults(FaultSite::EveryBroker, ["code=310,delay=1".parse().unwrap()]).unwrap();
    let line = format!("produce --namesrv {} --topic t --size 10 --count 500 --auto-batch", broker.namesrv());
    let ended = rmq(&line).await;
    assert_eq!((ended.code, broker.stored_count("t")), (Some(0), 500), "{ended:?}");
    let requests = broker.faults_struck(FaultSite::EveryBroker).unwrap();
    assert!(requests < 500, "{requests} requests");
}

#[tokio::test]
async fn a_name_server_that_refuses_connections_fails_every_send_in_stage_route() {
    let (_socket, dead) = closed_port();
    let line = format!("produce --namesrv {dead} --topic t --count 3 --timeout 300 --output json");
    let ended = rmq(&line).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let (events, summary) = ended.events();
    for event in &events {
        assert_eq!((&event["stage"], &event["certainty"]), (&Value::from("Route"), &Value::from("NotSent")));
        assert!(event["message"].as_str().unwrap().contains(&dead.to_string()), "{event}");
    }
    assert_eq!(summary["stage"], serde_json::json!({ "Route": 3 }));
    assert_eq!(summary["latency_us"], Value::Null);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_run_without_a_name_server_ends_after_one_timeout_and_counts_the_rest() {
    let (_socket, dead) = closed_port();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for (address, options, concurrency) in [
        (dead.to_string(), "", 4),
        (dead.to_string(), "--oneway", 4),
        (dead.to_string(), "--transaction commit", 4),
        (dead.to_string(), "--sharding-key k", 1),
        (silent.local_addr().unwrap().to_string(), "", 4),
    ] {
        let line = format!("produce -n {address} -t t --count 12 --timeout 1s --output json {options}");
        let ended = rmq(&format!("{line} --concurrency {concurrency}")).await;
        let (events, summary) = ended.events();
        assert!(ended.code == Some(1) && events.len() <= concurrency, "{ended:?}");
        let unsent = 12 - events.len();
        assert_eq!(summary["not_started"], unsent);
        assert!(ended.err.contains(&format!("{unsent} more messages were not sent")), "{ended:?}");
    }
}

#[tokio::test]
async fn a_silent_name_server_uses_the_whole_budget_in_stage_route() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let ended = rmq(&format!("produce --namesrv {address} --topic t --timeout 200 --output json")).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let (events, _) = ended.events();
    assert_eq!(
        (&events[0]["stage"], &events[0]["certainty"]),
        (&Value::from("Route"), &Value::from("NotSent"))
    );
    assert_eq!(events[0]["budget_ms"], 200);
}

#[tokio::test]
async fn an_unknown_topic_fails_in_stage_route_with_its_name() {
    let broker = EmbeddedBroker::builder().auto_create_topics(AutoCreateTopics::Off).start().await.unwrap();
    let line = format!("produce --namesrv {} --topic nosuch --output json", broker.namesrv());
    let ended = rmq(&line).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let (events, _) = ended.events();
    assert_eq!(events[0]["stage"], "Route");
    assert!(events[0]["message"].as_str().unwrap().contains("nosuch"), "{}", events[0]);
}

#[tokio::test]
async fn a_silent_broker_gives_certainty_unknown() {
    let (server, broker) = StubBroker::start(None).await;
    let address = server.local_addr();
    let line =
        format!("produce --namesrv {address} --topic t --timeout {EXPIRY_MS} --attempts 1 --output json");
    let ended = rmq(&line).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let (events, summary) = ended.events();
    let (event, attempt) = (&events[0], &events[0]["attempts"][0]);
    for ended in [event, attempt] {
        assert_eq!((&ended["stage"], &ended["certainty"]), (&"AwaitingResponse".into(), &"Unknown".into()));
    }
    assert_eq!((&attempt["broker"], &attempt["peer"]), (&"peer".into(), &address.to_string().into()));
    assert_eq!(summary["certainty"], serde_json::json!({ "Unknown": 1 }));
    assert_eq!(broker.arrived.available_permits(), 1);
}

#[tokio::test]
async fn requests_are_signed_with_the_secret_key_of_a_file_or_the_environment_which_is_never_shown() {
    let signer = AclSigner::new("me", "hush").unwrap();
    let (server, broker) = StubBroker::start(Some(signer)).await;
    broker.allowed.add_permits(100);
    let folder = tempdir().expect("a temporary folder");
    let path = file_in(&folder, "secret");
    fs::write(&path, "hush\n").unwrap();
    let line = format!("-vvv produce --namesrv {} --topic t --count 3 --access-key me", server.local_addr());
    for output in ["text", "json"] {
        let command = || command(line.split(' ').chain(["--output", output]));
        let from_file = command().args(["--secret-key-file", &path]).output().await.unwrap();
        let from_variable = command().env("RMQ_SECRET_KEY", "hush").output().await.unwrap();
        for ended in [from_file, from_variable] {
            let shown = [ended.stdout, ended.stderr].concat();
            let shown = String::from_utf8_lossy(&shown);
            assert_eq!(ended.status.code(), Some(0), "{shown}");
            assert!(!shown.contains("hush"), "{shown}");
        }
    }
    let wrong = command(line.split(' ')).env("RMQ_SECRET_KEY", "wrong").output().await.unwrap();
    assert_eq!(wrong.status.code(), Some(1));
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn large_messages_wait_for_admission() {
    let ended = rmq("produce --embedded --size 4M --count 100").await;
    assert!(ended.code == Some(0) && ended.out.contains("100 of 100"), "{ended:?}");
}

#[tokio::test]
async fn a_delay_can_be_sent_as_a_start_deliver_time() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let ended = rmq(&format!("produce -n {} -t t --delay 1h --start-deliver-time", broker.namesrv())).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    assert!(broker.stored("t")[0].properties.contains_key("__STARTDELIVERTIME"));
}

#[tokio::test]
async fn a_priority_is_sent_unless_another_flag_would_cancel_it() {
    let broker = EmbeddedBroker::builder().start().await.unwrap();
    let created = rmq(&format!("topic create -n {} -t t --message-type priority", broker.namesrv())).await;
    assert_eq!(created.code, Some(0), "{created:?}");
    let produce = format!("produce -n {} -t t --priority 3", broker.namesrv());
    assert_eq!(rmq(&produce).await.code, Some(0));
    assert_eq!(broker.stored("t")[0].properties["_SYS_MSG_PRIORITY_"], "3");
    assert_eq!(rmq(&format!("{produce} --sharding-key k")).await.code, Some(2));
}
