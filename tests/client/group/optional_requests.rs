//! The requests of a member that Java's push consumer does not make. A hosted service or access control may
//! not serve them.
//!
//! The settings of the group are only read for a send-back: see `consumers/failed_messages.rs`.

use std::{future::ready, time::Duration};

use rocketmq_client::{GroupConsumer, GroupConsumerBuilder, MessageFilter, MessageQueue, QueuePosition};
use rocketmq_transport::test_support::LogSink;
use tokio::time::sleep;
use tracing::Level;

use crate::support::{
    group_brokers::{ASSIGNMENT, CONNECTIONS, LOCK, UNLOCK},
    group_network::{Cluster, Fault, owned, record_of, run, started, within},
    sweep,
    values::{SECOND, queue},
};

const REFUSED: Fault = Fault::Refuse(16, "User:alice has no permission to access Group:billing");
const UNKNOWN: Fault = Fault::Refuse(3, "request type not supported");
const NEVER_ANSWERED: Fault = Fault::Lose;

/// Makes one test for each request and each fault.
macro_rules! table {
    ($($request:ident: $code:expr,)+) => {
        $(mod $request {
            use super::*;

            table!(@test $code, refused: REFUSED);
            table!(@test $code, unknown: UNKNOWN, #[ignore = "long: tests/run has it"]);
            table!(@test $code, never_answered: NEVER_ANSWERED, #[ignore = "long: tests/run has it"]);
        })+
    };
    (@test $code:expr, $name:ident: $fault:expr $(, #[$attribute:meta])?) => {
        #[tokio::test(start_paused = true)]
        $(#[$attribute])?
        async fn $name() {
            the_member_goes_on_and_warns_once($code, $fault).await;
        }
    };
}

table! {
    handover_lock: LOCK,
    handover_unlock: UNLOCK,
    connections_of_the_group: CONNECTIONS,
    request_mode: ASSIGNMENT,
}

/// A member whose `code` requests suffer `fault` takes queues over from healthy members, and hands queues
/// over to them.
async fn the_member_goes_on_and_warns_once(code: i32, fault: Fault) {
    let log = LogSink::install();
    let cluster = Cluster::with(2, 0);
    let host = cluster.host();
    host.fail(code, fault);
    (0..2).for_each(|id| cluster.fill(&MessageQueue::new("audit", "a", id), 0));
    // Members with equal subscriptions are not compared.
    let healthy = || match code {
        CONNECTIONS => cluster.member().subscribe("audit", MessageFilter::All),
        _ => cluster.member(),
    };
    let mut other = join(&cluster, healthy()).await;
    let member = join(&cluster, host.member()).await;
    let connection = connection_of(&cluster, &member);
    for _ in sweep::cases(0..3) {
        assert_all_is_processed(&cluster, &[&member, &other]).await;
        other.shutdown(BOUND).await;
        assert_all_is_processed(&cluster, &[&member]).await;
        other = join(&cluster, healthy()).await;
    }
    assert!(member.status().is_ready());
    assert_eq!(connection_of(&cluster, &member), connection, "the member has kept its registration");
    let report = member.shutdown(BOUND).await;
    assert_eq!((report.left, report.uncommitted, report.dead_letters), (true, 0, 0));
    assert_eq!(cluster.brokers().violations, [""; 0]);

    assert!(!host.seen(code).is_empty());
    // The test causes the first warning itself. The second comes from a healthy member that waits for an
    // unlock.
    let expected = ["the handler has failed", "another member has not released a queue"];
    let mut warnings = log.lines();
    warnings
        .retain(|line| line.level <= Level::WARN && !expected.iter().any(|it| line.message.starts_with(it)));
    assert_eq!(warnings.len(), 1, "{:#?}", Vec::from_iter(warnings.iter().map(|line| &line.message)));
}

/// Starts a member whose handler fails in the first attempt of each message.
async fn join(cluster: &Cluster, builder: GroupConsumerBuilder) -> GroupConsumer {
    let member = started(builder.start(QueuePosition::Earliest)).await;
    let cluster = cluster.clone();
    run(&member, move |message| {
        if message.attempt() == 1 {
            return ready(Err("no stock".into()));
        }
        cluster.brokers().log[record_of(&message)].is_finished = true;
        ready(Ok(()))
    });
    member
}

fn connection_of(cluster: &Cluster, member: &GroupConsumer) -> usize {
    let brokers = cluster.brokers();
    let index = brokers.ids("a").iter().position(|id| id == member.member_id()).expect("a listed member");
    brokers.member_connections()[index]
}

/// Sends a message to each queue, and waits until the messages and their retries are committed. Then lets a
/// minute pass.
async fn assert_all_is_processed(cluster: &Cluster, members: &[&GroupConsumer]) {
    (0..2).for_each(|id| cluster.fill(&queue(id), 1));
    let is_committed =
        || cluster.brokers().queues.values().all(|queue| queue.committed.unwrap_or(0) == queue.records.len());
    assert!(within(40 * SECOND, is_committed).await);
    sleep(60 * SECOND).await;
    assert!(members.iter().all(|member| owned(member).len() == 2 / members.len()));
}

const BOUND: Duration = Duration::from_secs(20);
