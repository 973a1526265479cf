//! Calls for groups and topics when some brokers or members fail.

use std::time::Duration;

use rocketmq_client::{AdminError, BrokerSelection::All, GroupOptions, ResetPoint};
use rocketmq_transport::Certainty;
use tokio::time::Instant;

use crate::support::network::{COMMIT, COMMITTED, Network, ROUTE, Reply, Scripted, TWO_BROKERS, answer};

#[tokio::test(start_paused = true)]
async fn a_silent_broker_and_a_silent_member_cost_one_timeout_and_hide_nothing_else() {
    let (network, _) = cluster();
    let a = network.peer("a:1", |request, _| match request.code().0 {
        307 if request.require::<String>("clientId").unwrap() == "mute" => Reply::Silence,
        code => healthy(code),
    });
    network.always("b:1", Reply::Silence);
    let (admin, began) = (network.client().admin(), Instant::now());
    let group = tokio::spawn(async move { admin.describe_group("g").await }).await.unwrap().unwrap();
    assert_eq!(began.elapsed().as_secs(), 5);
    let codes =
        Vec::from_iter(group.brokers.iter().map(|it| it.result.as_ref().err().map(AdminError::code_id)));
    assert_eq!(codes, [None, Some("RMQ-T01"), Some("RMQ-C04")]);
    let members = Vec::from_iter(group.members.iter().map(|it| (&*it.id, it.report.is_ok())));
    assert_eq!(members, [("mute", false), ("owner", true)]);
    let queue = group.queues().next().unwrap();
    assert_eq!((queue.lag(), queue.lag_time), (Some(5), Some(Duration::from_secs(2))));
    assert_eq!(queue.owners, ["owner"]);
    assert_eq!([307, 352].map(|code| a.count(code)), [2, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_change_says_for_each_broker_whether_it_may_have_been_made() {
    let (network, _) = cluster();
    network.peer("a:1", |request, _| healthy(request.code().0));
    let b = network.peer("b:1", |request, _| if request.code().0 == 201 { healthy(201) } else { Reply::Cut });
    let admin = network.client().admin();
    let created = sendable(admin.create_group("new", GroupOptions::default(), &All)).await;
    // Use a new client, because the first is still backing off from `b`.
    let admin = network.client().admin();
    for outcomes in [created, sendable(admin.delete_group("g", &All)).await] {
        let certainties =
            outcomes.unwrap().into_iter().map(|it| it.result.map_err(|error| error.certainty()));
        assert_eq!(Vec::from_iter(certainties), [Ok(()), Err(Certainty::Unknown), Err(Certainty::NotSent)]);
    }
    assert_eq!([200, 207].map(|code| b.count(code)), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_body_that_cannot_be_read_is_a_failure_of_its_broker() {
    let (network, _) = cluster();
    network.peer("a:1", |request, _| healthy(request.code().0));
    network.always("b:1", body("{"));
    let admin = network.client().admin();
    let groups = sendable(admin.groups(&All)).await.unwrap();
    assert_eq!(groups[0].result.as_ref().unwrap()[0].member_ids, ["mute", "owner"]);
    assert!(groups[1].result.is_err());
    let queues = sendable(admin.describe_topic("t")).await.unwrap();
    assert_eq!(queues[0].result.as_ref().unwrap()[0].offsets, 2..9);
    assert_eq!(queues[1].result.as_ref().unwrap_err().code_id(), "RMQ-C09");
    let brokers = sendable(admin.describe_cluster()).await.unwrap().entries;
    assert_eq!(brokers[1].status.as_ref().unwrap_err().code_id(), "RMQ-C09");
}

#[tokio::test(start_paused = true)]
async fn the_route_stays_until_all_brokers_have_deleted_the_topic() {
    for (reply, deletions) in [(answer(1, "disk error"), 0), (Reply::Bare, 1)] {
        let (network, name_server) = cluster();
        network.always("a:1", Reply::Bare);
        network.peer("b:1", move |request, _| if request.code().0 == 215 { reply } else { healthy(202) });
        let deletion = sendable(network.client().admin().delete_topic("t")).await.unwrap();
        assert_eq!(deletion.brokers[1].result.is_ok(), deletions == 1);
        assert_eq!([name_server.count(216), deletion.name_server_failures.len()], [deletions; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_reset_commits_nothing_and_one_that_stops_halfway_is_unknown() {
    for (status, commits, certainty) in [(16, 0, Certainty::Refused), (206, 2, Certainty::Unknown)] {
        let (network, _) = cluster();
        let a = network.peer("a:1", move |request, _| match request.code().0 {
            222 => answer(status, "no"),
            COMMIT if request.require::<i32>("queueId").unwrap() == 1 => answer(16, "no"),
            code => healthy(code),
        });
        let admin = network.client().admin();
        let plan = sendable(admin.plan_reset("g", "t", ResetPoint::Earliest, &All)).await.unwrap();
        let planned = &plan[0].result.as_ref().unwrap()[0];
        assert_eq!((planned.from, planned.to, a.count(222)), (Some(4), 2, 0));
        let outcomes = sendable(admin.reset_offsets("g", "t", ResetPoint::Earliest, &All)).await.unwrap();
        assert_eq!(
            (a.count(COMMIT), outcomes[0].result.as_ref().unwrap_err().certainty()),
            (commits, certainty)
        );
    }
}

const fn sendable<F: Send>(future: F) -> F {
    future
}

/// Brokers `a` and `b` have the topic, and `c` has no master. The name server refuses to delete routes.
fn cluster() -> (Network, Scripted) {
    let network = Network::default();
    let name_server = network.peer("ns:1", |request, _| match request.code().0 {
        ROUTE => body(TWO_BROKERS),
        216 => answer(16, "no"),
        _ => body(r#"{"brokerAddrTable":{"a":{"brokerAddrs":{0:"a:1"}},"b":{"brokerAddrs":{0:"b:1"}},"c":{"brokerAddrs":{1:"c:1"}}}}"#),
    });
    (network, name_server)
}

/// The reply of broker `a`.
const fn healthy(code: i32) -> Reply {
    body(match code {
        COMMITTED => return Reply::Offset(Duration::ZERO, 4),
        201 => r#"{"subscriptionGroupTable":{"g":{}}}"#,
        202 => {
            r#"{"offsetTable":{{"brokerName":"a","queueId":0,"topic":"t"}:{"minOffset":2,"maxOffset":9,"lastUpdateTimestamp":1},
            {"brokerName":"a","queueId":1,"topic":"t"}:{"minOffset":2,"maxOffset":9,"lastUpdateTimestamp":1}}}"#
        }
        203 => r#"{"connectionSet":[{"clientId":"owner"},{"clientId":"mute"},{"clientId":"owner"}]}"#,
        208 => {
            r#"{"offsetTable":{{"brokerName":"a","queueId":0,"topic":"t"}:{"brokerOffset":9,"consumerOffset":4}}}"#
        }
        303 => {
            r#"{"consumeTimeSpanSet":[{"messageQueue":{"brokerName":"a","queueId":0,"topic":"t"},
            "minTimeStamp":1800000000000,"delayTime":2000}]}"#
        }
        307 => r#"{"mqTable":{{"brokerName":"a","queueId":0,"topic":"t"}:{}}}"#,
        _ => return Reply::Bare,
    })
}

const fn body(body: &'static str) -> Reply {
    Reply::Body(Duration::ZERO, body)
}
