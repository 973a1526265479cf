//! One of two brokers refuses a consumer that the other one serves.
//!
//! These tests are single-threaded, and read that thread's log.

use std::collections::BTreeSet;

use rocketmq_client::{MessageFilter, ReceiveError};
use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::test_support::{LogLine, LogSink};
use tokio::time::timeout;
use tracing::Level;

use crate::{
    group::settings::eventually,
    pop::basics::PATIENCE,
    support::{
        consumer_cases::{Case, Kind, cases, for_all},
        setup::{BUDGET, ChangedSetting, pair},
    },
};

#[tokio::test]
async fn a_broker_without_the_group_ends_no_consumer_and_is_read_once_it_has_the_group() {
    let (cluster, log) = (pair().lock().await, LogSink::install());
    let _strict = ChangedSetting::new(&cluster, 1, CREATES_GROUPS, false);
    for_all(&cases(&cluster, "half-grouped", 1, Kind::ALL), async |case| {
        let consumer = case.started(case.consumer(&case.client())).await;
        let waiting = assert_served_by_first_broker(case, &consumer, &log).await;
        cluster.create_group(&case.name).expect("running brokers");
        assert_recovered(case, &consumer, &waiting).await;
    })
    .await;
}

/// A broker applies the filter of a POP request whatever this setting says.
#[tokio::test]
async fn a_broker_without_sql_filters_ends_no_consumer_and_is_read_once_it_has_them() {
    let (cluster, log) = (pair().lock().await, LogSink::install());
    let _first = ChangedSetting::new(&cluster, 0, FILTERS, true);
    let cases = cases(&cluster, "half-filtered", 1, Kind::PULLING);
    let refused = for_all(&cases, async |case| {
        let consumer = case.started(case.filtered(&case.client(), sql_for_all())).await;
        let waiting = assert_served_by_first_broker(case, &consumer, &log).await;
        (case, consumer, waiting)
    })
    .await;
    let _second = ChangedSetting::new(&cluster, 1, FILTERS, true);
    for_all(refused, async |(case, consumer, waiting)| assert_recovered(case, &consumer, &waiting).await)
        .await;
}

#[tokio::test]
async fn a_consumer_fails_if_all_brokers_refuse_it() {
    let cluster = pair().lock().await;
    let assert_refused = async |case: &Case, filter| {
        let consumer = case.filtered(&case.client(), filter);
        let received = timeout(PATIENCE, consumer.receive_and_ack()).await;
        assert!(
            matches!(received, Ok(Err(ReceiveError::Refused(_) | ReceiveError::NoSuchGroup { .. }))),
            "{}: {received:?}",
            case.name
        );
    };
    for_all(&cases(&cluster, "unfiltered", 1, Kind::PULLING), async |case| {
        assert_refused(case, sql_for_all()).await
    })
    .await;
    let _strict = [0, 1].map(|broker| ChangedSetting::new(&cluster, broker, CREATES_GROUPS, false));
    for_all(&cases(&cluster, "ungrouped", 1, Kind::ALL), async |case| {
        assert_refused(case, MessageFilter::All).await
    })
    .await;
}

/// This test waits for the periodic route refresh.
#[cfg(feature = "slow")]
#[tokio::test]
async fn a_topic_that_grows_to_a_broker_without_the_group_ends_no_running_consumer() {
    use std::num::NonZeroU16;

    use rocketmq_client::BrokerSelection;

    use crate::support::setup::BUDGET;

    let (cluster, log) = (pair().lock().await, LogSink::install());
    let _strict = ChangedSetting::new(&cluster, 1, CREATES_GROUPS, false);
    for_all(Kind::ALL, async |&kind| {
        let case = &Case::new(&cluster, "outgrown", kind);
        let (admin, first) =
            (case.client().admin().timeout(BUDGET), BrokerSelection::Named(vec!["broker-a".into()]));
        admin.create_topic(&case.name, NonZeroU16::MIN, &first).await.expect("a running broker");
        let consumer = case.started(case.consumer(&case.client())).await;
        case.receive_all(&consumer, &case.send(5).await).await;

        cluster.create_topic(&case.name, 1).expect("running brokers");
        let waiting = assert_served_by_first_broker(case, &consumer, &log).await;
        cluster.create_group(&case.name).expect("running brokers");
        assert_recovered(case, &consumer, &waiting).await;
    })
    .await;
}

/// Checks that `consumer` reports the refusal of `broker-b`, and then still reads `broker-a`. Returns the ids
/// that wait at `broker-b`.
async fn assert_served_by_first_broker(
    case: &Case,
    consumer: &AnyConsumer,
    log: &LogSink,
) -> BTreeSet<String> {
    let (client, queues) = (case.client(), case.queues().await);
    let (served, refused): (Vec<_>, Vec<_>) = queues.into_iter().partition(|it| it.broker() == "broker-a");
    let waiting = case.send_to(&client, &refused, 5).await;
    let has_error = || {
        let status = consumer.status();
        let is_refusing = |name| status.brokers.iter().any(|it| &*it.name == name && it.error.is_some());
        if is_refusing("broker-b") && !is_refusing("broker-a") {
            Ok(())
        } else {
            Err((&case.name, status.brokers))
        }
    };
    tokio::select! {
        biased;
        received = consumer.receive_and_ack() => panic!("{}: {received:?}", case.name),
        () = eventually(has_error) => {}
    }
    let is_warning = |line: &LogLine| {
        line.level == Level::WARN
            && ["broker-b", &case.name].iter().all(|it| format!("{line:?}").contains(it))
    };
    eventually(|| log.lines().into_iter().find(is_warning).ok_or((&case.name, "no warning"))).await;
    case.receive_all(consumer, &case.send_to(&client, &served, 5).await).await;
    waiting
}

async fn assert_recovered(case: &Case, consumer: &AnyConsumer, waiting: &BTreeSet<String>) {
    case.receive_all(consumer, waiting).await;
    eventually(|| consumer.status().errors().next().map_or(Ok(()), |error| Err((&case.name, error)))).await;
    consumer.shutdown(BUDGET).await;
}

fn sql_for_all() -> MessageFilter {
    MessageFilter::Sql("colour IS NULL".into())
}

const CREATES_GROUPS: &str = "autoCreateSubscriptionGroup";
const FILTERS: &str = "enablePropertyFilter";
