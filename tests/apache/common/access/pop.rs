//! The permissions that a `PopConsumer` needs for its retries, and that `rmq` needs to peek without moving
//! the group's position.

use std::{process::Output, time::Duration};

use rocketmq_client::Message;
use rocketmq_tests::apache::Cluster;
use rocketmq_transport::test_support::LogSink;
use serde_json::Value;
use tokio::{process::Command, time::timeout};

use super::{Credentials, client_of};
use crate::{
    pop::basics::{PATIENCE, from_start, next, send},
    support::{rmq, setup::BUDGET},
};

/// The user has `SUB` on the groups `readers` and `entitled`, and on `entitled_retried`. The client must run
/// on this thread.
pub(super) async fn assert_right_for_retries(cluster: &Cluster, user: Credentials<'_>) {
    const RIGHT: &str = "SUB on Group:readers_retried";
    let (log, client) = (LogSink::install(), client_of(cluster, user));
    send(&client, [Message::new("retried", "body")]).await;
    let ack_retry = async |group| {
        let consumer = from_start(&client, group, "retried").poll_time(Duration::from_secs(1));
        let consumer = consumer.build().expect("the settings are valid");
        next(&consumer).await.retry_after(Duration::from_millis(1)).await.expect("the right for the topic");
        let retry = next(&consumer).await;
        let acked = [retry.ack().await.is_ok(), retry.ack().await.is_ok()];
        consumer.shutdown(BUDGET).await;
        acked
    };
    assert_eq!(tokio::join!(ack_retry("entitled"), ack_retry("readers")), ([true; 2], [false; 2]));
    let rights = Vec::from_iter(log.lines().iter().filter_map(|line| line.fields.get("right").cloned()));
    assert_eq!(rights, [RIGHT]);

    for (arguments, expected) in
        [("-g readers --pop", Some("finding")), ("-g readers", Some("note")), ("-g entitled --pop", None)]
    {
        let steps = doctor(cluster, user, arguments).await;
        let step = steps.iter().find(|step| step.to_string().contains("SUB on Group:"));
        assert_eq!(step.and_then(|step| step["status"].as_str()), expected, "{steps:?}");
        assert!(step.is_none_or(|step| step.to_string().contains(RIGHT)), "{step:?}");
    }
}

/// A user who may not pull as `TOOLS_CONSUMER` cannot peek at the `retried` topic as the group instead.
pub(super) async fn assert_no_look_as_the_group(cluster: &Cluster, user: Credentials<'_>) {
    let output =
        run(cluster, user, "consume -g fenced --mode pull --ack none --from earliest --count 1").await;
    let is_told =
        String::from_utf8_lossy(&output.stderr).contains("--ack none reads as the group TOOLS_CONSUMER");
    assert!(output.status.code() == Some(1) && output.stdout.is_empty() && is_told, "{output:?}");
}

async fn doctor(cluster: &Cluster, user: Credentials<'_>, arguments: &str) -> Vec<Value> {
    let output =
        run(cluster, user, &format!("doctor {arguments} --watch 1ms --output json --timeout 20s")).await;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    report["steps"].as_array().expect("a list").clone()
}

/// Runs `rmq` for the topic `retried`.
async fn run(cluster: &Cluster, (name, secret): Credentials<'_>, line: &str) -> Output {
    let line = format!("{line} -t retried -n {} --access-key {name}", cluster.namesrv());
    let mut command = Command::from(rmq::command());
    command.args(line.split(' ')).env("RMQ_SECRET_KEY", secret).kill_on_drop(true);
    timeout(PATIENCE, command.output()).await.expect("an end in time").expect("the program starts")
}
