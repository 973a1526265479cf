//! `rmq route` and `rmq topic`.

use futures_util::future::join_all;
use rocketmq_client::{EmbeddedBroker, FaultSite};
use serde_json::{Value, json};

use crate::{fixtures::closed_port, process::rmq};

#[tokio::test]
async fn a_route_lists_the_brokers_of_a_topic() {
    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 8).start().await.unwrap();
    let peers: Vec<_> = broker.brokers().map(|(_, peer)| peer.to_string()).collect();
    let line = format!("route --namesrv {} --topic t", broker.namesrv());
    let ended = rmq(&line).await;
    assert_eq!((ended.code, ended.err.as_str()), (Some(0), ""), "{ended:?}");
    let lines: Vec<_> = ended.out.lines().collect();
    assert_eq!(lines[0], "BROKER    PERMISSIONS  READ QUEUES  WRITE QUEUES  MASTER           REPLICAS");
    assert_eq!(lines[1], format!("broker-0  read, write  8            8             {}", peers[0]));
    assert_eq!(lines[2], format!("broker-1  read, write  8            8             {}", peers[1]));
    assert!(lines[3].starts_with("the name server answered after "), "{ended:?}");

    let ended = rmq(&format!("{line} --output json")).await;
    let route: Value = serde_json::from_str(&ended.out).unwrap();
    assert!(route["elapsed_us"].as_u64() > Some(0), "{route}");
    let expected = json!({ "broker": "broker-1", "master": peers[1], "replicas": [], "readable": true, "writable": true,
        "read_queues": 8, "write_queues": 8 });
    assert_eq!(route["brokers"][1], expected);
}

#[tokio::test]
async fn a_created_topic_is_at_the_selected_brokers_and_in_the_list() {
    let broker = EmbeddedBroker::builder().brokers(3).start().await.unwrap();
    let namesrv = broker.namesrv();
    let create = async |args: &str| rmq(&format!("topic create --namesrv {namesrv} {args}")).await;
    let created = create("--topic everywhere --queues 2").await;
    assert_eq!((created.code, created.err.as_str()), (Some(0), ""), "{created:?}");
    let expected =
        "everywhere created at broker-0\neverywhere created at broker-1\neverywhere created at broker-2\n";
    assert_eq!(created.out, expected);
    let created = create("--topic some --brokers broker-2,broker-0").await;
    assert_eq!(created.out, "some created at broker-0\nsome created at broker-2\n", "{created:?}");
    assert_eq!(create("--topic clustered --cluster DefaultCluster").await.out.lines().count(), 3);
    for cluster in ["DefaultCluster", "ORDER"] {
        create(&format!("--topic {cluster}_REPLY_TOPIC")).await;
    }

    let listed = rmq(&format!("topic list --namesrv {namesrv}")).await;
    assert_eq!(
        (listed.code, listed.out.as_str()),
        (Some(0), "ORDER_REPLY_TOPIC\nclustered\neverywhere\nsome\n")
    );
    assert!(rmq(&format!("topic list --all --namesrv {namesrv}")).await.out.contains("TBW102\nclustered\n"));
    let offsets = rmq(&format!("offsets --namesrv {namesrv} --topic everywhere")).await;
    assert_eq!(offsets.out.lines().count(), 1 + 6, "{offsets:?}");
}

#[tokio::test]
async fn an_existing_topic_changes_only_on_request() {
    let broker = EmbeddedBroker::builder().topic("t", 8).start().await.unwrap();
    let line = format!("topic create --namesrv {} --topic t --queues 9", broker.namesrv());
    let refused = rmq(&line).await;
    assert_eq!((refused.code, refused.out.as_str()), (Some(1), ""), "{refused:?}");
    assert!(refused.err.contains("exists already; --update"), "{refused:?}");
    let updated = rmq(&format!("{line} --update")).await;
    assert_eq!(updated.code, Some(0), "{updated:?}");
    let offsets = rmq(&format!("offsets --namesrv {} --topic t", broker.namesrv())).await;
    assert_eq!(offsets.out.lines().count(), 1 + 9, "{offsets:?}");

    assert_eq!(rmq(&format!("{line} --update --permission read")).await.code, Some(0));
    let route = rmq(&format!("route --namesrv {} --topic t", broker.namesrv())).await;
    assert!(route.out.contains("broker-0  read         9 "), "{route:?}");
}

#[tokio::test]
async fn brokers_that_have_not_created_a_topic_are_named_with_the_reason() {
    let broker = EmbeddedBroker::builder().brokers(2).start().await.unwrap();
    broker.set_faults(FaultSite::Broker(1), ["code=17,answer=1:the disk is full".parse().unwrap()]).unwrap();
    let line = format!("topic create --namesrv {} --topic t", broker.namesrv());
    let ended = rmq(&line).await;
    assert_eq!((ended.code, ended.out.as_str()), (Some(1), "t created at broker-0\n"), "{ended:?}");
    assert!(ended.err.contains("1 of 2 brokers have not created the topic: broker-1 "), "{ended:?}");
    assert!(ended.err.contains("the disk is full"), "{ended:?}");
    for (args, reason) in [
        ("--brokers broker-7", "no running master is known for broker broker-7"),
        ("--cluster nosuch", "no running master is known for cluster nosuch"),
    ] {
        let ended = rmq(&format!("{line} --update {args}")).await;
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert!(ended.err.contains(reason), "{ended:?}");
    }
}

#[tokio::test]
async fn a_name_server_that_is_down_is_no_problem_if_another_one_runs() {
    let (_socket, dead) = closed_port();
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let check = async |command: &str| {
        let ended = rmq(&format!("{command} --namesrv {dead},{}", broker.namesrv())).await;
        assert_eq!(ended.code, Some(0), "{command}: {ended:?}");
        let ended = rmq(&format!("{command} --namesrv {dead} --timeout 500")).await;
        assert_eq!(ended.code, Some(1), "{command}: {ended:?}");
        assert!(ended.err.contains(&dead.to_string()), "{command}: {ended:?}");
    };
    join_all(["topic list", "route --topic t", "topic create --topic u", "offsets --topic t"].map(&check))
        .await;
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn the_commands_use_names_without_the_namespace() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let namesrv = broker.namesrv();
    let shop = format!("--namesrv {namesrv} --namespace shop");
    for line in [
        format!("topic create {shop} --topic orders"),
        format!("produce {shop} --topic orders --body apple"),
        format!("consume {shop} --topic orders --group g --from earliest --count 1 --idle-timeout 20"),
        format!("offsets {shop} --topic orders"),
    ] {
        let ended = rmq(&line).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
    }
    let listed = rmq(&format!("topic list {shop}")).await;
    assert!(listed.out.lines().any(|topic| topic == "orders"), "{listed:?}");
    let listed = rmq(&format!("topic list --namesrv {namesrv}")).await;
    assert!(listed.out.lines().any(|topic| topic == "shop%orders"), "{listed:?}");
}

#[tokio::test]
async fn only_known_message_types_are_accepted() {
    let broker = EmbeddedBroker::builder().start().await.unwrap();
    let line = format!("topic create --namesrv {} --topic t --message-type", broker.namesrv());
    let refused = rmq(&format!("{line} ordered")).await;
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.err.contains("normal, fifo, delay, transaction, mixed"), "{refused:?}");
    assert_eq!(rmq(&format!("{line} fifo")).await.out, "t created at broker-0\n");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn an_update_keeps_what_it_is_not_told_and_warns_of_closed_queues() {
    let broker = EmbeddedBroker::builder().brokers(2).start().await.unwrap();
    let run = async |line: &str| {
        let ended = rmq(&format!("{line} --namesrv {}", broker.namesrv())).await;
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended
    };
    run("topic create -t t --queues 16 --brokers broker-1").await;
    run("produce -t t --count 160").await;
    let updated = run("topic create -t t --update --permission read").await;
    let line = "t updated at broker-1: message_type -, permission read-write -> read, read_queues 16, write_queues 16\n";
    assert_eq!(updated.out, line);
    assert!(updated.err.contains("running producers can send for up to 30 s more"), "{updated:?}");
    assert_eq!(run("message read -t t --count 200 --output json").await.out.lines().count(), 160);

    let shrunk = run("topic create -t t --update --queues 4").await;
    assert!(shrunk.out.contains("permission read, read_queues 16, write_queues 16 -> 4"), "{shrunk:?}");
    assert!(shrunk.err.starts_with("note: broker-1 keeps 16 queues for reading"), "{shrunk:?}");
    let described = run("topic describe -t t").await.out;
    assert!(
        described.ends_with("broker-1  read        16           4             -     no       no\n"),
        "{described}"
    );
    let closed = run("topic create -t t --update --permission write").await;
    assert!(closed.err.starts_with("warning: 160 messages"), "{closed:?}");
    assert!(run("topic create -t t --update").await.out.starts_with("t unchanged at broker-1: "));
    assert!(run("topic create -t new --update").await.out.starts_with("new created at broker-0\n"));
}

#[tokio::test]
async fn queues_are_not_removed_if_their_messages_cannot_be_counted() {
    let broker = EmbeddedBroker::builder().topic("t", 8).start().await.unwrap();
    let line = format!("topic create -t t --update --queues 4 --namesrv {}", broker.namesrv());
    broker.set_faults(FaultSite::EveryBroker, ["code=30,answer=16:no".parse().unwrap()]).unwrap();
    assert_eq!(rmq(&line).await.code, Some(1));
    broker.set_faults(FaultSite::EveryBroker, []).unwrap();
    assert!(rmq(&line).await.out.contains("read_queues 8 -> 4, write_queues 8 -> 4"));
}

#[tokio::test]
async fn topics_are_listed_as_json() {
    let broker = EmbeddedBroker::builder().topic("orders", 1).start().await.unwrap();
    let listed = rmq(&format!("topic list --output json --namesrv {}", broker.namesrv())).await;
    assert!(listed.out.lines().any(|line| line == r#"{"topic":"orders"}"#), "{listed:?}");
}

#[tokio::test]
async fn a_topic_is_deleted_at_a_replica_after_its_master_and_a_failure_there_only_warns() {
    let cluster = EmbeddedBroker::builder().brokers(2).replicas(1).topic("t", 1).topic("u", 1);
    let cluster = cluster.start().await.unwrap();
    let replicas = [0, 1].map(|broker| FaultSite::Replica { broker, id: 1 });
    let refuse = |site| cluster.set_faults(site, ["code=215,answer=16:no".parse().unwrap()]).unwrap();
    let delete =
        async |topic: &str| rmq(&format!("topic delete -t {topic} --yes -n {}", cluster.namesrv())).await;
    refuse(replicas[1]);
    let ended = delete("t").await;
    assert_eq!(
        (ended.code, ended.err.matches("mqadmin cleanUnusedTopic").count()),
        (Some(0), 1),
        "{ended:?}"
    );
    assert!(ended.err.contains("broker-1") && ended.err.contains("every topic"), "{ended:?}");

    refuse(FaultSite::Broker(1));
    refuse(replicas[0]);
    refuse(replicas[1]);
    let before = replicas.map(|site| cluster.faults_struck(site).unwrap());
    assert_eq!(delete("u").await.code, Some(1));
    assert_eq!(replicas.map(|site| cluster.faults_struck(site).unwrap()), [before[0] + 1, before[1]]);
}
