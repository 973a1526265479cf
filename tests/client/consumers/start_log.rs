//! What a healthy consumer logs.

use rocketmq_transport::test_support::LogSink;
use tokio::time::timeout;
use tracing::Level;

use super::vocabulary::{Kind, Settings, test_for};
use crate::support::{group_network::Cluster, values::SECOND};

test_for!([group, pull, pop]: a_first_start_and_a_shutdown_log_no_line_for_each_queue_or_connection);

async fn a_first_start_and_a_shutdown_log_no_line_for_each_queue_or_connection<C: Kind>() {
    let log = LogSink::install();
    let client = Cluster::with(16, 0).host().client().build().expect("valid settings");
    let consumer = C::of(&client, Settings::default());
    assert!(timeout(5 * SECOND, consumer.receive()).await.is_err());
    client.shutdown(5 * SECOND).await;
    let lines = log.lines().into_iter().filter(|line| line.level <= Level::INFO);
    let messages = Vec::from_iter(lines.map(|line| line.message));
    assert!(messages.len() <= 6 && !messages.iter().any(|it| it.starts_with("connection")), "{messages:#?}");
}
