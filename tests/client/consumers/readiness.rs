//! The state of all three consumers, and whether they are ready.

use std::future::ready;

use rocketmq_client::{ConsumerState, HandlerError, MessageConsumer, MessageQueue};
use tokio::time::{sleep, timeout};

use crate::{
    consumers::vocabulary::{Kind, Settings, count, test_for},
    pull::scripted::SECOND,
    support::{
        group_network::{ANY, Cluster, Fault, Host, within},
        network::ROUTE,
    },
};

fn state(consumer: &impl MessageConsumer) -> (ConsumerState, bool) {
    let status = consumer.status();
    (status.state, status.is_ready())
}

/// A consumer of a topic with a queue at the brokers a and b.
fn consumer<C: Kind>() -> (C, Host) {
    let cluster = Cluster::with(1, 1);
    cluster.fill(&MessageQueue::new("orders", "b", 0), 1);
    let host = cluster.host();
    (C::of(&host.client().build().expect("valid settings"), Settings::default()), host)
}

fn run(consumer: &impl MessageConsumer) {
    let consumer = consumer.clone();
    tokio::spawn(async move { consumer.run(count(1), |_| ready(Ok::<_, HandlerError>(()))).await });
}

test_for!([group, pull, pop]:
    a_consumer_is_ready_from_its_start_to_its_shutdown,
    a_consumer_without_a_route_is_starting,
    a_consumer_is_ready_unless_all_of_its_brokers_fail,
    an_outage_before_the_first_status_does_not_undo_the_start,
    a_consumer_that_never_started_is_closed_with_its_client,
);

async fn a_consumer_is_ready_from_its_start_to_its_shutdown<C: Kind>() {
    let (consumer, _host) = consumer::<C>();
    sleep(60 * SECOND).await;
    assert_eq!(state(&consumer), (ConsumerState::NotStarted, false));
    consumer.start().await.expect("a start");
    assert_eq!(state(&consumer), (ConsumerState::Running, true));
    run(&consumer);
    sleep(60 * SECOND).await;
    assert_eq!(state(&consumer), (ConsumerState::Running, true));
    consumer.shutdown(10 * SECOND).await;
    assert_eq!(state(&consumer), (ConsumerState::Closed, false));
}

async fn a_consumer_without_a_route_is_starting<C: Kind>() {
    let (consumer, host) = consumer::<C>();
    host.fail(ROUTE, Fault::Lose);
    assert!(timeout(SECOND, consumer.start()).await.is_err());
    assert_eq!(state(&consumer), (ConsumerState::Starting, false));
    run(&consumer);
    sleep(60 * SECOND).await;
    assert_eq!(state(&consumer), (ConsumerState::Starting, false));
    host.heal();
    assert!(within(60 * SECOND, || state(&consumer) == (ConsumerState::Running, true)).await);
}

async fn a_consumer_is_ready_unless_all_of_its_brokers_fail<C: Kind>() {
    let (consumer, host) = consumer::<C>();
    consumer.start().await.expect("a start");
    run(&consumer);
    host.fail(ANY, Fault::Refuse(1, "the disk has failed"));
    for (faulty_broker, errors) in [(Some("a"), 1), (None, 2)] {
        host.path().faulty_broker = faulty_broker;
        sleep(60 * SECOND).await;
        assert_eq!(consumer.status().errors().count(), errors, "{:?}", consumer.status());
        assert_eq!(state(&consumer), (ConsumerState::Running, errors < 2));
    }
    host.heal();
    assert!(within(60 * SECOND, || consumer.status().is_ready()).await);
}

async fn an_outage_before_the_first_status_does_not_undo_the_start<C: Kind>() {
    let (consumer, host) = consumer::<C>();
    run(&consumer);
    sleep(10 * SECOND).await;
    host.crash();
    sleep(60 * SECOND).await;
    assert_eq!(state(&consumer), (ConsumerState::Running, false));
}

async fn a_consumer_that_never_started_is_closed_with_its_client<C: Kind>() {
    let client = Cluster::with(1, 0).host().client().build().expect("valid settings");
    let consumer = C::of(&client, Settings::default());
    client.shutdown(10 * SECOND).await;
    assert_eq!(state(&consumer), (ConsumerState::Closed, false));
}
