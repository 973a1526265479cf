//! Checking that members have followed a reset from offset 9 back to offset 2.

use std::{sync::OnceLock, time::Duration};

use rocketmq_client::{BrokerSelection, ResetCheckOptions, ResetPoint, ResetStatus, UncheckedReason};
use tokio::time::Instant;

use crate::support::network::{COMMIT, COMMITTED, Network, ONE_QUEUE, ROUTE, Reply, Scripted};

#[tokio::test(start_paused = true)]
async fn the_check_ends_when_the_owner_has_followed_and_changes_nothing() {
    let (network, broker) = cluster(2, |id, since_reset| match (id, since_reset) {
        ("owner", Some(3..)) => owner(4, ""),
        ("owner", _) => owner(9, ""),
        _ => body("{}"),
    });
    assert_eq!(check(&network).await, (vec!["owner followed".to_owned()], 3));
    assert_eq!(broker.count(COMMIT), 0);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_owner_that_stays_is_named_after_the_limit_and_a_silent_member_is_asked_once() {
    let (network, _) = cluster(2, |id, _| if id == "owner" { owner(9, "") } else { Reply::Silence });
    assert_eq!(check(&network).await, (vec!["other failed".to_owned(), "owner behind".to_owned()], 65));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_that_has_caught_up_is_believed_if_it_reports_this_reset() {
    for (report, expected) in [("2,0", "owner followed"), ("2,900000", "owner behind"), ("x", "owner behind")]
    {
        let (network, _) = cluster(9, move |id, _| match id {
            "owner" => owner(9, &format!(r#""reportsResets":"true","reset:t@a:0":"{report}""#)),
            _ => body("{}"),
        });
        assert_eq!(check(&network).await.0, [expected]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_of_a_queue_is_checked_in_place_of_the_previous_one() {
    let (network, _) = cluster(2, |id, since_reset| match (id, since_reset) {
        ("owner", None) => owner(9, ""),
        ("other", Some(2..)) => owner(2, ""),
        _ => body("{}"),
    });
    assert_eq!(check(&network).await, (vec!["other followed".to_owned()], 2));
}

#[tokio::test(start_paused = true)]
async fn a_reset_is_committed_only_where_the_broker_shows_nothing_of_it() {
    for (committed, commits) in [(2, 0), (5, 0), (9, 1)] {
        let (network, broker) = cluster(committed, |_, _| body("{}"));
        let reset = network
            .client()
            .admin()
            .reset_offsets("g", "t", ResetPoint::Earliest, &BrokerSelection::All)
            .await;
        reset.unwrap().remove(0).result.unwrap();
        assert_eq!(broker.count(COMMIT), commits, "{committed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reset_is_repeated_for_a_queue_until_its_owner_follows() {
    let (network, broker) = cluster(9, |id, since_reset| match (id, since_reset) {
        ("owner", Some(12..)) => owner(4, ""),
        ("owner", _) => owner(9, r#""reportsResets":"true""#),
        _ => body("{}"),
    });
    assert_eq!(check(&network).await.0, ["owner followed"]);
    assert_eq!(broker.count(222), 3);
}

/// Java sleeps for 10 s while handling each broker's reset, and would apply every reissued reset afterwards.
#[tokio::test(start_paused = true)]
async fn a_reset_is_not_repeated_for_a_member_that_reports_no_resets() {
    let (network, broker) = cluster(9, |id, since_reset| match (id, since_reset) {
        ("owner", Some(30..)) => owner(4, ""),
        ("owner", _) => owner(9, ""),
        _ => body("{}"),
    });
    assert_eq!(check(&network).await.0, ["owner followed"]);
    assert_eq!(broker.count(222), 1);
}

/// An old broker passes the committed offset on to the members, which is 2 here whatever the operator
/// commits.
#[tokio::test(start_paused = true)]
async fn the_reset_of_one_queue_fails_if_the_commit_of_a_member_has_undone_it() {
    let (network, broker) = cluster(2, |_, _| body("{}"));
    let to = ResetPoint::Offset { queue_id: 0, offset: 5 };
    let reset = network.client().admin().reset_offsets("g", "t", to, &BrokerSelection::All).await;
    let error = reset.unwrap().remove(0).result.unwrap_err();
    assert!(error.to_string().contains("stop the members"), "{error}");
    assert_eq!(broker.count(222), 1);
}

/// Returns the status of each member, and the seconds that the call has taken.
async fn check(network: &Network) -> (Vec<String>, u64) {
    let (admin, began) = (network.client().admin(), Instant::now());
    let reset = async move {
        admin.reset_and_check("g", "t", ResetPoint::Earliest, &ResetCheckOptions::default()).await
    };
    let outcome = tokio::spawn(reset).await.expect("no panic").expect("a route").remove(0);
    let members = outcome.result.expect("a reset").members.into_iter().map(|member| match member.status {
        ResetStatus::Followed => format!("{} followed", member.id),
        ResetStatus::NotFollowed => format!("{} behind", member.id),
        ResetStatus::Unchecked(UncheckedReason::Failed(_)) => format!("{} failed", member.id),
        other => panic!("{other:?}"),
    });
    (members.collect(), began.elapsed().as_secs())
}

/// A broker with the members `owner` and `other`, whose offset is `committed` after the reset. `member` gets
/// an id, and the seconds since then.
fn cluster(
    committed: i64,
    member: impl Fn(&str, Option<u64>) -> Reply + Send + Sync + 'static,
) -> (Network, Scripted) {
    let network = Network::default();
    network.peer("ns:1", |request, _| match request.code().0 {
        ROUTE => body(ONE_QUEUE),
        _ => body(r#"{"brokerAddrTable":{"a":{"brokerAddrs":{0:"a:1"}}}}"#),
    });
    let reset = OnceLock::<Instant>::new();
    let broker = network.peer("a:1", move |request, _| match request.code().0 {
        COMMITTED => Reply::Offset(Duration::ZERO, reset.get().map_or(9, |_| committed)),
        201 => body(r#"{"subscriptionGroupTable":{"g":{}}}"#),
        202 => offset_table(r#"{"minOffset":2,"maxOffset":9,"lastUpdateTimestamp":1}"#),
        203 => body(r#"{"connectionSet":[{"clientId":"owner"},{"clientId":"other"}],"subscriptionTable":{"t":{"topic":"t"}}}"#),
        208 => offset_table(&format!(r#"{{"brokerOffset":9,"consumerOffset":{committed}}}"#)),
        222 => {
            reset.get_or_init(Instant::now);
            offset_table("2")
        }
        307 => {
            let id: String = request.require("clientId").expect("an id");
            member(&id, reset.get().map(|at| at.elapsed().as_secs()))
        }
        _ => Reply::Bare,
    });
    (network, broker)
}

fn owner(offset: i64, properties: &str) -> Reply {
    body(
        format!(r#"{{"properties":{{{properties}}},"mqTable":{{{QUEUE}:{{"commitOffset":{offset}}}}}}}"#)
            .leak(),
    )
}

fn offset_table(value: &str) -> Reply {
    body(format!(r#"{{"offsetTable":{{{QUEUE}:{value}}}}}"#).leak())
}

const fn body(body: &'static str) -> Reply {
    Reply::Body(Duration::ZERO, body)
}

const QUEUE: &str = r#"{"brokerName":"a","queueId":0,"topic":"t"}"#;
