//! Consumers of many queues: their idle long polls, and their commits.

use bytes::Bytes;
use rocketmq_client::{MessageDelivery as _, PullConsumer};
use rocketmq_transport::{TransportConfig, test_support::LogSink};
use tokio::time::{Instant, sleep, timeout};

use super::vocabulary::{Kind, Settings, count, test_for};
use crate::support::{
    group_brokers::{Capacity, PullResponses},
    group_network::{Cluster, logged},
    network::{MS, PULL},
    sweep,
    values::{MINUTE, SECOND, queue},
    wall_clock::PausedWallClock,
};

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn thousands_of_idle_queues_do_not_delay_a_busy_one() {
    let cluster = Cluster::with(4_200, 0);
    // With a capacity, the model's servers keep reading however many requests they hold.
    cluster.brokers().backlogs.set_capacity("b", PULL, Capacity { per_second: 1, max_wait: None });
    let consumer = PullConsumer::at(&cluster, Settings::default());
    consumer.start().await.unwrap();
    sleep(SECOND).await;
    for _ in 0..3 {
        cluster.fill(&queue(0), 1);
        timeout(SECOND, consumer.receive()).await.expect("a prompt delivery").unwrap().ack();
    }
}

/// A queue is pulled once its start offset has been read, so `max_reads_per_broker` queues join in each round
/// trip. 16 reads stand for two brokers with the default. One full response for each queue in each round trip
/// would take 32 round trips.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_offset_reads_at_the_start_limit_a_short_backlog_in_many_distant_queues() {
    let _clock = PausedWallClock::enter();
    let mut round_trips = Vec::new();
    for max_reads in [16, 256] {
        let cluster = Cluster::with(256, 1_000);
        cluster.brokers().responses = PullResponses::Limited(32);
        cluster.brokers().allows_skips = true;
        cluster.brokers().log.iter_mut().for_each(|record| record.body = Bytes::from_static(&[0; 1_024]));
        // With a capacity, the model's servers keep reading however many requests they hold.
        cluster.brokers().backlogs.set_capacity("b", PULL, Capacity { per_second: 1, max_wait: None });
        let host = cluster.host();
        host.path().latency = 25 * MS;
        let client = host.client().max_reads_per_broker(count(max_reads)).build().unwrap();
        let consumer = PullConsumer::of(&client, Settings::default());
        let mut counts = Vec::new();
        let mut first = None;
        for _ in 0..256_000 {
            consumer.receive().await.unwrap().ack();
            let round_trip = first.get_or_insert_with(Instant::now).elapsed().as_millis() as usize / 50;
            counts.resize(round_trip + 1, 0);
            counts[round_trip] += 1;
        }
        println!("{max_reads} reads, messages in each round trip: {counts:?}");
        round_trips.push(counts.len());
    }
    assert!(round_trips[0] <= 44 && round_trips[1] <= 36, "{round_trips:?}");
}

test_for!([pop], long [group, pull]: a_long_poll_that_waits_for_admission_gets_a_warning);

async fn a_long_poll_that_waits_for_admission_gets_a_warning<C: Kind>() {
    for (limit, warns) in [(4, true), (16, false)] {
        let log = LogSink::install();
        let mut config = TransportConfig::default();
        config.long_poll_limit.requests = limit;
        let client = Cluster::with(6, 0).host().client().transport(config).build().expect("valid settings");
        // An ordered POP consumer has a long poll for each queue too.
        let consumer = C::of(&client, Settings { is_ordered: true, ..Settings::default() });
        assert!(timeout(MINUTE, consumer.receive()).await.is_err());
        assert_eq!(logged(&log, "long_poll_limit"), warns);
        consumer.shutdown(SECOND).await;
    }
}

test_for!([], long [group, pull]: the_last_commit_of_many_distant_queues_fits_into_a_shutdown);

async fn the_last_commit_of_many_distant_queues_fits_into_a_shutdown<C: Kind>() {
    for (queues, latency) in sweep::cases([(256, 100 * MS), (1_000, 25 * MS)]) {
        let cluster = Cluster::with(queues, 1);
        let host = cluster.host();
        host.path().latency = latency;
        let consumer = C::of(&host.client().build().expect("valid settings"), Settings::default());
        for _ in 0..queues {
            consumer.receive().await.expect("a message").settle(Ok(())).await.expect("an ack");
        }
        consumer.shutdown(4 * SECOND).await;
        assert_eq!((0..queues).filter(|id| cluster.committed(*id) == 1).count(), queues as usize);
    }
}
