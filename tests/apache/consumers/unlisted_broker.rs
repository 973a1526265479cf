//! A broker that runs, but is missing from the routes, as after a restart of the name servers.

use std::time::Duration;

use rocketmq_client::{MessageFilter, MessageQueue};
use rocketmq_tests::any_consumer::AnyConsumer;
use tokio::time::{sleep, timeout};

use crate::{
    pop::basics::PATIENCE,
    support::{
        consumer_cases::{Kind, cases},
        setup::{BUDGET, UPDATE_BROKER_CONFIG, pair},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn a_member_commits_a_queue_that_has_left_the_route() {
    let cluster = pair().lock().await;
    let case = &cases(&cluster, "unlisted", 1, &[Kind::Group])[0];
    let name = &*case.name;
    let client = case.client();
    let builder = client.group_consumer(name).subscribe(name, MessageFilter::All);
    let member = builder.commit_interval(Duration::from_secs(3_600)).build().unwrap();
    let member = case.started(AnyConsumer::Group(member)).await;
    case.receive_all(&member, &case.send(3).await).await;

    let released = async {
        // The broker registers again every 30 s.
        while member.assignment().iter().any(|queue| queue.topic() == name && queue.broker() == "broker-b") {
            cluster.unregister(1, "broker-b").unwrap();
            // A queue that the route lacks makes the client look the route up.
            drop(client.offsets().latest([MessageQueue::new(name, "broker-a", 9)]).await);
            sleep(Duration::from_millis(200)).await;
        }
    };
    let released = timeout(PATIENCE, released).await;
    member.shutdown(BUDGET).await;
    // A change of its permission makes the broker register all topics, for the next test too.
    cluster.request(1, UPDATE_BROKER_CONFIG, &[], "brokerPermission=6").unwrap();
    cluster.wait_for_route(name, |_| true).unwrap();
    released.expect("the queue is given up");
    assert_eq!(case.committed().await, [Some(3), Some(3)]);
}
