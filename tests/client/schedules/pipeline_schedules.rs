//! Pipelined pulls of one queue, while responses are short, overlap, arrive out of order or are lost, and
//! while the queue is repositioned, paused or handed over. Each message must be delivered exactly once and in
//! order. Set `SEEDS` to choose the seeds.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use rocketmq_client::{MessageConsumer, MessageDelivery, QueuePosition};
use rocketmq_tests::any_consumer::AnyConsumer;
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    schedules::delivery_schedules::{seeded::with_runtime, seeds},
    support::{
        group_brokers::PullResponses,
        group_network::{Cluster, Fault, GROUP, Host, Order, within},
        network::{MS, PULL, lock},
        values::{SECOND, queue},
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    LostResponse,
    Busy,
    StoredReset,
    Pause,
    /// A seek for a pull consumer, or a hand-over for a group.
    Move,
}

impl Event {
    const ALL: [Self; 5] = [Self::LostResponse, Self::Busy, Self::StoredReset, Self::Pause, Self::Move];
}

/// The invariant checker: tracks the single queue across all members' deliveries.
#[derive(Debug, Default)]
struct Judge {
    responses: PullResponses,
    next: usize,
    /// The target offset of a reset that has not taken effect yet.
    reset: Option<usize>,
    is_paused: bool,
    violation: Option<String>,
}

impl Judge {
    fn passing_from(&self, offset: usize) -> usize {
        (offset..).find(|offset| self.responses.passes(*offset)).expect("there are many")
    }

    fn receive(&mut self, offset: usize) {
        let expected = self.passing_from(self.next);
        if offset != expected && self.reset.is_some_and(|reset| self.passing_from(reset) == offset) {
            self.reset = None;
        } else if offset != expected || self.is_paused {
            self.violation = self.violation.take().or(Some(format!("{offset} is delivered: {self:?}")));
        }
        self.next = offset + 1;
    }
}

struct Simulation {
    cluster: Cluster,
    order: Option<Order>,
    judge: Arc<Mutex<Judge>>,
    host: Host,
    consumer: AnyConsumer,
}

impl Simulation {
    /// Uses a pull consumer if `order` is `None`, and a group member otherwise.
    fn new(order: Option<Order>, responses: PullResponses) -> Self {
        let (cluster, judge) =
            (Cluster::with(1, 0), Arc::new(Mutex::new(Judge { responses, ..Judge::default() })));
        (cluster.brokers().responses, cluster.brokers().allows_skips) = (responses, true);
        cluster.brokers().queue(&queue(0)).committed = Some(0);
        let (host, consumer) = join(&cluster, order, &judge);
        Self { cluster, order, judge, host, consumer }
    }

    fn end(&self) -> usize {
        self.cluster.brokers().queue(&queue(0)).records.len()
    }

    /// Adds a backlog, and waits until several pulls are in flight. Returns false if that does not happen.
    async fn pipeline(&self) -> bool {
        self.cluster.fill(&queue(0), 1_500);
        for _ in 0..2_000 {
            if self.host.pulls_in_flight(0) >= 3 && lock(&self.judge).next > 200 {
                return true;
            }
            sleep(MS).await;
        }
        false
    }

    async fn apply(&mut self, event: Event) {
        let earlier = lock(&self.judge).next.saturating_sub(fastrand::usize(100..200));
        match (event, &self.consumer) {
            (Event::LostResponse, _) => self.host.fail(PULL, Fault::LoseOneResponse),
            (Event::Busy, _) => self.host.fail(PULL, Fault::RefuseOnce(2)),
            (Event::StoredReset, _) => {
                lock(&self.judge).reset = Some(earlier);
                self.cluster.brokers().store_reset(&queue(0), earlier);
            }
            (Event::Pause, _) => {
                self.set_paused(true);
                sleep(fastrand::u32(..40) * MS).await;
                self.set_paused(false);
            }
            (Event::Move, AnyConsumer::Pull(consumer)) => {
                let offset = earlier + fastrand::usize(..400);
                consumer.seek([queue(0)], QueuePosition::Offset(offset as i64));
                lock(&self.judge).next = offset;
            }
            (Event::Move, AnyConsumer::Group(consumer)) => {
                let (leaving, joined) = (consumer.clone(), join(&self.cluster, self.order, &self.judge));
                assert_eq!(leaving.shutdown(10 * SECOND).await.uncommitted, 0);
                (self.host, self.consumer) = joined;
            }
            (Event::Move, AnyConsumer::Pop(_)) => unreachable!("a POP consumer makes no pulls"),
        }
    }

    fn set_paused(&self, is_paused: bool) {
        lock(&self.judge).is_paused = is_paused;
        self.consumer.set_paused(&queue(0), is_paused);
    }

    /// Waits until the whole queue is delivered and committed.
    async fn settle(&self) -> Result<(), String> {
        let is_done = || {
            let judge = lock(&self.judge);
            let is_delivered = judge.passing_from(judge.next) >= self.end() && judge.reset.is_none();
            judge.violation.is_some() || (is_delivered && self.cluster.committed(0) == self.end())
        };
        let is_done = within(60 * SECOND, is_done).await;
        let mut judge = lock(&self.judge);
        judge
            .violation
            .take()
            .or((!is_done).then(|| format!("no end at {}: {judge:?}", self.end())))
            .map_or(Ok(()), Err)
    }
}

fn join(cluster: &Cluster, order: Option<Order>, judge: &Arc<Mutex<Judge>>) -> (Host, AnyConsumer) {
    let host = cluster.distant_host();
    host.path().max_latency = fastrand::u64(1..6);
    let consumer = match order {
        Some(order) => {
            let consumer = order.of(host.member()).build().expect("valid settings");
            consume(consumer.clone(), judge.clone());
            AnyConsumer::Group(consumer)
        }
        None => {
            let client = host.client().build().expect("valid settings");
            let consumer = client.pull_consumer(GROUP, "orders").build().expect("valid settings");
            consume(consumer.clone(), judge.clone());
            AnyConsumer::Pull(consumer)
        }
    };
    (host, consumer)
}

fn consume(consumer: impl MessageConsumer, judge: Arc<Mutex<Judge>>) -> JoinHandle<()> {
    tokio::spawn(async move {
        while let Ok(delivery) = consumer.receive().await {
            lock(&judge).receive(delivery.queue_offset() as usize);
            delivery.settle(Ok(())).await.expect("an ack needs no request");
        }
    })
}

fn check(order: Option<Order>) {
    use PullResponses::{Filtered, Limited, Long, Short};
    let mut with_several_pulls = BTreeSet::new();
    for seed in seeds(SCHEDULES) {
        with_runtime(seed, |runtime| {
            runtime.block_on(async {
                let (responses, mut events) =
                    ([Short, Long, Filtered, Limited(8)][seed as usize % 4], Event::ALL);
                fastrand::shuffle(&mut events);
                let mut simulation = Simulation::new(order, responses);
                for event in events {
                    with_several_pulls.extend(simulation.pipeline().await.then_some(event));
                    simulation.apply(event).await;
                    let result = simulation.settle().await;
                    assert_eq!(result, Ok(()), "seed {seed}, {responses:?}, at {event:?} of {events:?}");
                }
            })
        });
    }
    assert_eq!(with_several_pulls, Event::ALL.into());
}

#[test]
fn a_pull_consumer_delivers_each_message_once_and_in_order() {
    check(None);
}

#[test]
fn an_unordered_member_delivers_each_message_once_and_in_order() {
    check(Some(Order::Concurrent));
}

#[test]
fn an_ordered_member_delivers_each_message_once_and_in_order() {
    check(Some(Order::ByQueue));
}

#[test]
fn a_member_with_an_order_by_key_delivers_each_message_once_and_in_order() {
    check(Some(Order::ByKey));
}

/// The default number of seeds per kind of consumer.
const SCHEDULES: u64 = 4;
