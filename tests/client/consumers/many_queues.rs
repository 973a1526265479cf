//! Consumers of many queues: their idle long polls, and their commits.

use rocketmq_client::{MessageDelivery as _, PullConsumer};
use rocketmq_transport::{TransportConfig, test_support::LogSink};
use tokio::time::{sleep, timeout};

use super::vocabulary::{Kind, Settings, test_for};
use crate::support::{
    group_brokers::Capacity,
    group_network::{Cluster, logged},
    network::{MS, PULL},
    sweep,
    values::{MINUTE, SECOND, queue},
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

test_for!([group, pull, pop]: a_long_poll_that_waits_for_admission_gets_a_warning);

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

test_for!([group, pull]: the_last_commit_of_many_distant_queues_fits_into_a_shutdown);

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
