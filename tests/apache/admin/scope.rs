//! Commands change only what they are told to, and count every queue in the route.

use rocketmq_client::{Message, MessageFilter, QueuePosition};
use rocketmq_tests::apache::{BrokerSpec, Cluster, ClusterSpec};
use serde_json::{Value, json};

use crate::{
    admin::commands::{output, run},
    group::settings::{eventually, next},
    support::setup::{
        BUDGET, client, client_at, cluster, cluster_of_version_four, producer, proxied, start, started,
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn an_update_keeps_the_settings_that_no_command_shows() {
    let name = "scope-updated";
    for (cluster, is_five) in [(cluster(), true), (cluster_of_version_four(), false)] {
        write_topic(cluster, name, (16, 8), &[("order", "true"), ("attributes", "+message.type=FIFO")]);
        let policy = json!({"type": "EXPONENTIAL", "exponentialRetryPolicy": {"initial": 7, "max": 99, "multiplier": 3}});
        let group = json!({"groupName": name, "retryMaxTimes": 3, "whichBrokerWhenConsumeSlowly": 5, "groupRetryPolicy": policy});
        cluster.request(0, 200, &[], &group.to_string()).unwrap();
        let settings = || {
            [(21, "topicConfigTable"), (201, "subscriptionGroupTable")].map(|(code, table)| {
                cluster.request(0, code, &[], "").unwrap().parse::<Value>().unwrap()[table][name].take()
            })
        };
        let mut expected = settings();
        assert_eq!(expected[1]["groupRetryPolicy"]["type"] == "EXPONENTIAL", is_five);
        (expected[0]["perm"], expected[1]["consumeEnable"]) = (json!(4), json!(false));
        let (out, _) = text(cluster, &format!("topic create -t {name} --update --permission read"));
        assert!(out.contains("permission read-write -> read, read_queues 16, write_queues 8"), "{out}");
        run(cluster, &format!("group create -g {name} --update --disabled"), 0);
        assert_eq!(settings(), expected);
        let topic = run(cluster, &format!("topic describe -t {name}"), 0).remove(0)["settings"].take();
        // Version 4 ignores both in the request that creates a topic.
        assert_eq!([topic["message_type"] == "fifo", topic["ordered"] == true], [is_five; 2], "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plans_resets_and_counts_cover_queues_that_are_only_for_reading_or_for_sending() {
    for cluster in [cluster(), cluster_of_version_four()] {
        for (name, queues) in [("scope-draining", (4, 2)), ("scope-filling", (2, 4))] {
            cluster.create_topic(name, 4).unwrap();
            cluster.create_group(name).unwrap();
            run(cluster, &format!("produce -t {name} --count 8"), 0);
            cluster.wait_for_index().unwrap();
            write_topic(cluster, name, queues, &[]);
            assert_eq!(run(cluster, &format!("topic delete -t {name}"), 1)[0]["messages"], 8, "{name}");
            for (to, lag) in [("latest", 0), ("earliest", 2)] {
                let reset = run(cluster, &format!("group reset -g {name} -t {name} --to {to} --yes"), 0);
                assert_eq!(reset[0]["queues"].as_array().unwrap().len(), 4, "{reset:?}");
                let group = run(cluster, &format!("group describe -g {name}"), 0).remove(0);
                let lags = group["queues"].as_array().unwrap().iter().map(|queue| queue["lag"].clone());
                assert_eq!(Value::from_iter(lags), json!([lag, lag, lag, lag]), "{group}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_stays_in_its_cluster() {
    stays_in_its_cluster("5.5.0").await;
    #[cfg(feature = "slow")]
    stays_in_its_cluster("4.9.7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_receives_messages_behind_a_proxy_is_not_deleted() {
    let ((cluster, proxy), name) = (proxied(), "scope-proxied");
    cluster.create_topic(name, 1).unwrap();
    let member = client_at(proxy).group_consumer(name).subscribe(name, MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().unwrap();
    run(cluster, &format!("produce -t {name} --count 2"), 0);
    next(&member).await.ack();
    eventually(|| {
        let (out, err) = text(cluster, &format!("group delete -g {name}"));
        let is_told = out.contains("behind a proxy") && err.contains("has received messages from broker-a");
        is_told.then_some(()).ok_or(out + &err)
    })
    .await;
    run(cluster, &format!("group delete -g {name} --yes"), 1);
    member.shutdown(BUDGET).await;
    run(cluster, &format!("group delete -g {name} --yes --force"), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_returns_the_matches_that_fit_into_a_frame() {
    let (cluster, name) = (cluster(), "scope-large");
    cluster.create_topic(name, 1).unwrap();
    let producer = started(producer(cluster.namesrv())).await;
    for _ in 0..20 {
        producer.send(Message::new(name, vec![7; 1 << 20]).with_keys(["k"])).await.unwrap();
    }
    cluster.wait_for_index().unwrap();
    let found = client(cluster).admin().timeout(BUDGET).messages_by_key(name, "k").await.unwrap().remove(0);
    let found = found.result.unwrap();
    assert!(found.is_truncated && (11..16).contains(&found.messages.len()), "{}", found.messages.len());
}

async fn stays_in_its_cluster(version: &str) {
    let brokers =
        vec![BrokerSpec::new("broker-a"), BrokerSpec::new("broker-b").with("brokerClusterName", "other")];
    let cluster = &start(ClusterSpec { version: version.into(), brokers, ..ClusterSpec::default() });
    let has = |broker, code| {
        cluster.request(broker, code, &[], "").expect("a running broker").contains("\"local\"")
    };
    let admin = client(cluster).admin().timeout(BUDGET);
    let is_routed = || output(cluster, "route -t local").status.success().then_some(()).ok_or("no route");
    text(cluster, "topic create -t local --cluster other");
    run(cluster, "group create -g local --cluster other", 0);
    eventually(is_routed).await;
    text(cluster, "topic create -t local --update --queues 5");
    run(cluster, "group create -g local --update --max-retries 5", 0);
    assert_eq!([has(0, 21), has(0, 201), has(1, 21), has(1, 201)], [false, false, true, true]);

    cluster.create_topic("local", 2).expect("running brokers");
    let plan = run(cluster, "topic delete -t local", 1);
    assert!(plan.len() == 2 && plan[1]["cluster"] == "other", "{plan:?}");
    run(cluster, "topic delete -t local --yes", 1);
    run(cluster, "topic delete -t local --cluster other --yes", 0);
    assert_eq!([has(0, 21), has(1, 21)], [true, false]);
    let route = admin.route("local").await.expect("a route");
    assert_eq!(Vec::from_iter(route.iter().map(|broker| &broker.name)), ["broker-a"]);
    cluster.create_topic("local", 2).expect("running brokers");
    run(cluster, "topic delete -t local --all-clusters --yes", 0);
    assert_eq!([has(0, 21), has(1, 21)], [false, false]);
}

/// Gives a topic its numbers of queues for reading and for sending, as `mqadmin updateTopic` does.
fn write_topic(cluster: &Cluster, topic: &str, (read, write): (u32, u32), more: &[(&str, &str)]) {
    let counts = [read, write].map(|count| count.to_string());
    let fields = [("topic", topic), ("readQueueNums", &counts[0]), ("writeQueueNums", &counts[1])];
    let usual =
        [("defaultTopic", "TBW102"), ("perm", "6"), ("topicFilterType", "SINGLE_TAG"), ("order", "false")];
    cluster.request(0, 17, &[&fields, &usual[..], more].concat(), "").expect("a running broker");
    cluster
        .wait_for_route(topic, |it| (it.read_queue_nums, it.write_queue_nums) == (read, write))
        .expect("a route");
}

/// Standard output and standard error of a command.
fn text(cluster: &Cluster, line: &str) -> (String, String) {
    let ended = output(cluster, line);
    (String::from_utf8_lossy(&ended.stdout).into(), String::from_utf8_lossy(&ended.stderr).into())
}
