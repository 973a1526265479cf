//! The limits on messages per second and on handlers, and their change while a consumer runs.

use std::{
    num::NonZeroU32,
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{HandlerError, MessageConsumer, MessageDelivery, QueuePosition};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{Instant, sleep, timeout};

use crate::support::{
    group_network::{Cluster, GROUP, ack_all, logged, member, receive, run, started},
    network::{MS, lock},
    values::{SECOND, count, queue},
};

/// Calls `$test` with a new cluster and a consumer of each kind, whose builder has these settings.
macro_rules! for_each_kind {
    ($test:ident $(, $setting:ident($value:expr))*) => {{
        let clusters = [(); 3].map(|()| Cluster::with(2, 1));
        let clients = clusters.each_ref().map(|cluster| cluster.host().client().build().unwrap());
        let pull = clients[1].pull_consumer(GROUP, "orders").start(QueuePosition::Earliest);
        $test(&clusters[0], member(&clients[0])$(.$setting($value))*.build().unwrap()).await;
        $test(&clusters[1], pull$(.$setting($value))*.build().unwrap()).await;
        $test(&clusters[2], clients[2].pop_consumer(GROUP, "orders")$(.$setting($value))*.build().unwrap()).await;
    }};
}

/// The number of messages in each call of a handler.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<usize>>>);

impl Calls {
    fn of(consumer: &impl MessageConsumer, concurrency: usize, work: Duration) -> Self {
        let calls = Self::default();
        let kept = calls.clone();
        drop(consumer.spawn(count(concurrency), move |_| calls.clone().call(1, work)));
        kept
    }

    async fn call(self, messages: usize, work: Duration) -> Result<(), HandlerError> {
        lock(&self.0).push(messages);
        sleep(work).await;
        Ok(())
    }

    /// The calls that begin in the next `time`.
    async fn during(&self, time: Duration) -> Vec<usize> {
        lock(&self.0).clear();
        sleep(time).await;
        lock(&self.0).clone()
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_rate_holds_after_a_quiet_period_and_can_be_changed_and_lifted() {
    async fn test(cluster: &Cluster, consumer: impl MessageConsumer) {
        let calls = Calls::of(&consumer, 64, MS);
        sleep(60 * SECOND).await;
        cluster.fill(&queue(0), 2_000);
        assert_eq!(calls.during(4_950 * MS).await.len(), 50, "{consumer:?}");
        // Timers count in milliseconds.
        consumer.set_max_rate(NonZeroU32::new(2_500));
        let fast = calls.during(200 * MS).await.len();
        assert!((490..=505).contains(&fast), "{consumer:?}: {fast}");
        consumer.set_max_rate(None);
        sleep(200 * MS).await;
        assert!(calls.during(SECOND).await.is_empty(), "{consumer:?}");
        consumer.close();
    }
    for_each_kind!(test, max_rate(10));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_message_that_waits_for_the_rate_neither_times_out_nor_expires() {
    async fn test(cluster: &Cluster, consumer: impl MessageConsumer) {
        let log = LogSink::install();
        cluster.fill(&queue(0), 300);
        consumer.receive().await.expect("a message").settle(Ok(())).await.expect("an ack");
        sleep(SECOND).await;
        consumer.set_max_rate(NonZeroU32::new(1));
        let calls = Calls::of(&consumer, 64, MS);
        assert_eq!(calls.during(199_500 * MS).await.len(), 200, "{consumer:?}");
        assert!(!logged(&log, "invisible time") && !logged(&log, "process_timeout"), "{consumer:?}");
        consumer.close();
    }
    for_each_kind!(test, process_timeout(100 * MS), max_buffered(200));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_batch_has_at_most_the_messages_of_a_second_and_all_of_them_count() {
    async fn test(cluster: &Cluster, consumer: impl MessageConsumer) {
        cluster.fill(&queue(0), 500);
        let calls = Calls::default();
        let recorded = calls.clone();
        drop(consumer.spawn_batches(count(4), count(100), 100 * MS, move |batch| {
            recorded.clone().call(batch.len(), MS)
        }));
        sleep(2_500 * MS).await;
        let sizes = calls.during(10 * SECOND).await;
        assert!(
            sizes.iter().max() == Some(&20) && (180..=220).contains(&sizes.iter().sum::<usize>()),
            "{consumer:?}: {sizes:?}"
        );
        consumer.close();
    }
    for_each_kind!(test, max_rate(20));
    let cluster = Cluster::with(1, 1);
    let ordered = cluster.host().client().build().unwrap().pop_consumer(GROUP, "orders").ordered();
    test(&cluster, ordered.max_rate(20).build().unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_receiver_gets_the_message_for_which_a_cancelled_one_has_waited() {
    async fn test(cluster: &Cluster, consumer: impl MessageConsumer) {
        let _held = [consumer.receive().await, consumer.receive().await];
        let send = async {
            sleep(100 * MS).await;
            cluster.fill(&queue(0), 1);
        };
        let (cancelled, patient, ()) = tokio::join!(biased; timeout(500 * MS, consumer.receive()), timeout(2 * SECOND, consumer.receive()), send);
        assert!(cancelled.is_err() && patient.is_ok(), "{consumer:?}");
    }
    for_each_kind!(test, max_rate(1));
}

#[tokio::test(start_paused = true)]
async fn setting_the_rate_again_and_again_gives_no_message_away() {
    let cluster = Cluster::with(1, 100);
    let consumer = started(cluster.member().max_rate(2)).await;
    let calls = Calls::of(&consumer, 8, MS);
    for _ in 0..98 {
        consumer.set_max_rate(NonZeroU32::new(2));
        sleep(100 * MS).await;
    }
    assert_eq!(lock(&calls.0).len(), 20);
}

#[tokio::test(start_paused = true)]
async fn the_rate_does_not_delay_the_hand_over_of_overtaken_messages() {
    let cluster = Cluster::with(1, 60);
    cluster.brokers().log[..40].iter_mut().for_each(|record| record.key = "hot".into());
    let old = started(cluster.member().ordered_by_key()).await;
    let first = receive(&old).await;
    receive(&old).await.ack();
    old.set_max_rate(NonZeroU32::new(1));
    first.ack();
    run(&old, async |_| Ok(()));
    let began = Instant::now();
    let report = old.shutdown(30 * SECOND).await;
    assert!(began.elapsed() < SECOND && (report.unfinished, report.repeated) == (0, 0), "{report:?}");
    assert_eq!(ack_all(&started(cluster.member().ordered()).await).await, Vec::from_iter(41..60));
}

#[tokio::test(start_paused = true)]
async fn the_concurrency_of_a_run_rises_at_once_and_falls_as_its_handlers_end() {
    async fn test(cluster: &Cluster, consumer: impl MessageConsumer) {
        let calls = Calls::of(&consumer, 4, 5 * SECOND);
        assert_eq!(calls.during(SECOND).await.len(), 2);
        // The run has a free handler, and is waiting for a message.
        consumer.set_concurrency(count(2));
        cluster.fill(&queue(0), 20);
        assert_eq!(calls.during(SECOND).await.len(), 0, "{consumer:?}");
        consumer.set_concurrency(count(7));
        assert_eq!(calls.during(SECOND).await.len(), 5, "{consumer:?}");
        consumer.set_concurrency(count(1));
        assert_eq!(calls.during(3_500 * MS).await.len(), 0, "{consumer:?}");
        assert_eq!(calls.during(10 * SECOND).await.len(), 2, "{consumer:?}");
        consumer.close();
    }
    for_each_kind!(test);
}

#[tokio::test(start_paused = true)]
async fn a_rate_of_zero_is_refused() {
    let error = Cluster::default().member().max_rate(0).build().unwrap_err();
    assert!(error.to_string().contains("max_rate"), "{error}");
}
