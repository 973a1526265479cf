//! A broker that handles a heartbeat after its connection has closed lists the member for two minutes. A
//! group's first heartbeat is slow, because it creates the retry topic.

use std::{iter::successors, time::Duration};

use rocketmq_client::AdminError;
use rocketmq_tests::any_consumer::AnyConsumer;
use tokio::{
    runtime::Builder,
    task::block_in_place,
    time::{sleep, timeout},
};

use crate::support::setup::{BUDGET, client, cluster_for_consumers};

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_ends_right_after_its_shutdown_leaves_no_member() {
    const TOPIC: &str = "short-jobs";
    let cluster = cluster_for_consumers();
    cluster.create_topic(TOPIC, 1).unwrap();
    // Some of the jobs end during their first heartbeat, however slow the machine is.
    let limits = successors(Some(0), |&ms| (ms < 10_000).then_some(ms + if ms < 24 { 1 } else { ms / 2 }));
    let limits = Vec::from_iter(limits.map(Duration::from_millis));
    let groups = Vec::from_iter((0..limits.len()).map(|number| format!("short-job-{number}")));
    for (number, group) in groups.iter().enumerate() {
        let job = async {
            let client = client(cluster);
            let consumer = if number % 2 == 0 {
                AnyConsumer::Pull(client.pull_consumer(&**group, TOPIC).build().unwrap())
            } else {
                AnyConsumer::Pop(client.pop_consumer(&**group, TOPIC).build().unwrap())
            };
            drop(timeout(limits[number], consumer.start()).await);
            consumer.shutdown(BUDGET).await;
        };
        // The end of the runtime closes the connections, as that of a process does.
        block_in_place(|| Builder::new_current_thread().enable_all().build().unwrap().block_on(job));
    }
    let admin = client(cluster).admin().timeout(BUDGET);
    // A member whose heartbeat is still being handled is not listed yet.
    sleep(Duration::from_secs(2)).await;
    let mut members = Vec::new();
    for group in &groups {
        match admin.describe_group(group).await {
            Err(AdminError::GroupNotFound(_)) => {}
            found => members.push(Vec::from_iter(found.unwrap().members.into_iter().map(|it| it.id))),
        }
    }
    assert!(!members.is_empty(), "no job has registered");
    assert!(members.iter().all(Vec::is_empty), "{members:?}");
}
