//! The log lines for routine events: their content, and that nothing else is logged.

use std::{collections::VecDeque, io};

use rocketmq_client::{HandlerError, QueuePosition};
use rocketmq_transport::test_support::LogSink;
use tokio::time::sleep;
use tracing::Level;

use super::neighbours::for_each_consumer;
use crate::support::{
    group_network::{Cluster, Fault, receive, started},
    network::COMMITTED,
    values::{MINUTE, SECOND, count, queue},
};

fn warnings(log: &LogSink) -> Vec<String> {
    log.lines().into_iter().filter(|line| line.level <= Level::WARN).map(|line| line.message).collect()
}

#[tokio::test(start_paused = true)]
async fn a_failure_of_a_handler_names_the_queue_and_the_offset() {
    for_each_consumer!(Cluster::with(1, 2), |builder| builder, |cluster, _, client, consumer| {
        let log = LogSink::install();
        drop(consumer.spawn(count(1), async |message| match message.queue_offset() {
            1 => Err(HandlerError::dead_letter(io::Error::other("no stock"))),
            _ => Ok(()),
        }));
        sleep(5 * SECOND).await;
        let fields = &log.with_message("the handler has failed")[0].fields;
        assert_eq!([&fields["queue"], &fields["offset"]], [&queue(0).to_string(), "1"]);
    });
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_logs_its_result() {
    for_each_consumer!(Cluster::with(1, 3), |builder| builder, |cluster, _, client, consumer| {
        let log = LogSink::install();
        drop(consumer.spawn(count(1), async |_| Ok::<_, HandlerError>(())));
        sleep(5 * SECOND).await;
        client.shutdown(MINUTE).await;
        assert_eq!(log.with_message("a consumer has shut down")[0].fields["acked"], "3");
        assert_eq!(log.with_message("a shutdown has ended")[0].fields["unfinished"], "0");
    });
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_rollout_of_more_members_than_queues_warns_once_for_each_member() {
    let (log, cluster) = (LogSink::install(), Cluster::with(8, 0));
    let mut members = VecDeque::new();
    for number in 0..24 {
        members.push_back(started(cluster.member()).await);
        if number >= 12 {
            members.pop_front().unwrap().shutdown(MINUTE).await;
        }
        sleep(SECOND).await;
    }
    let warnings = warnings(&log);
    assert!((4..=24).contains(&warnings.len()), "{warnings:?}");
    assert!(warnings.iter().all(|it| it.contains("more members than")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_reset_that_a_commit_runs_into_is_no_failure() {
    for_each_consumer!(pulling Cluster::with(1, 5), |builder| builder, |cluster, _, client, consumer| {
        cluster.brokers().allows_skips = true;
        drop(consumer.spawn(count(1), async |_| Ok::<_, HandlerError>(())));
        sleep(MINUTE + 2 * SECOND).await;
        let log = LogSink::install();
        cluster.brokers().store_reset(&queue(0), 2);
        sleep(20 * SECOND).await;
        assert_eq!(warnings(&log), ["a consumer continues at another offset of a queue"]);
    });
}

#[tokio::test(start_paused = true)]
async fn a_chosen_start_is_logged_if_the_broker_has_another_offset() {
    for (stored, fault, lines) in
        [(2, None, 1), (4, None, 0), (2, Some(Fault::Refuse(16, "no permission")), 0)]
    {
        let (log, cluster) = (LogSink::install(), Cluster::with(1, 5));
        cluster.brokers().allows_skips = true;
        cluster.brokers().queue(&queue(0)).committed = Some(stored);
        let host = cluster.host();
        fault.into_iter().for_each(|fault| host.fail(COMMITTED, fault));
        let member = host.member().choose_start(async |_| io::Result::Ok(Some(QueuePosition::Offset(4))));
        assert_eq!(receive(&member.build().unwrap()).await.queue_offset(), 4);
        let moves = log.with_message("a consumer continues at another offset of a queue");
        assert_eq!(moves.len(), lines, "{stored}");
        assert!(
            moves.iter().all(|line| line.fields["cause"].contains("chosen") && line.fields["offset"] == "2")
        );
    }
}
