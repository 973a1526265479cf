//! Leak detection: checks that a long-lived process does not grow while topics, producers and consumers are
//! created and dropped.

use std::{error::Error, time::Duration};

use allocation_counter::measure;
use rocketmq_client::{
    Message, MessageConsumer, MessageDelivery, MessageFilter, MessageQueue, QueuePosition,
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};

use super::Simulation;
use crate::{
    schedules::delivery_schedules::{
        judge::{Violation, bounds},
        schedule::Defect,
    },
    support::{
        group_brokers::{MESSAGE, body_of},
        network::MS,
        values::{MINUTE, SECOND},
    },
};

/// The resources that the first process holds while idle.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Census {
    /// Live tasks, including the model's tasks that serve the process's connections.
    tasks: usize,
    /// The bytes allocated by this thread, excluding the brokers' messages. This covers all of the client's
    /// tables.
    heap: i64,
    peers: usize,
    requests_in_flight: usize,
}

impl Simulation<'_> {
    /// Creates, uses and removes short-lived topics. No other message may be stored meanwhile, because their
    /// records are truncated from the end of the log.
    pub(super) async fn churn(&mut self, topics: usize) {
        let records = self.cluster.brokers().log.len();
        for number in 0..topics {
            let name = format!("tenant-{records}-{number}");
            self.cluster.fill(&MessageQueue::new(&*name, "a", 0), 0);
            let used = timeout(MINUTE, self.use_topic(&name, number)).await;
            if !matches!(used, Ok(Ok(()))) {
                return self
                    .application
                    .judge()
                    .report(Violation::Neighbour, format!("{name} ends with {used:?}"));
            }
        }
        self.churned.push((Instant::now(), topics));
        // Let the last consumers' long polls expire first.
        sleep(MINUTE).await;
        self.cluster.brokers().queues.retain(|queue, _| !queue.topic().contains("tenant-"));
        self.cluster.brokers().log.truncate(records);
        // These topics count as in use for ten more minutes, which must not count as idle cost.
        sleep(11 * MINUTE).await;
        self.begin_period();
    }

    /// Sends to the topic `name` with an existing and a new producer, and reads it with a new consumer. The
    /// new groups are also called `name`.
    async fn use_topic(&self, name: &str, number: usize) -> Result<(), Box<dyn Error>> {
        let process = &self.processes[0];
        let client = &process.client;
        let message = Message::new(name, "hello").with_property(MESSAGE, "0")?;
        let old = &process.producers.as_ref().expect("a service has producers").plain;
        old.submit(message.clone()).await?.await?;
        old.submit(message.clone().with_sharding_key(name)?).await?.await?;
        let new = client.producer(name).build()?;
        new.send(message).await?;
        match self.schedule.defect {
            Some(Defect::LeakedProducers) => std::mem::forget(new),
            _ if number.is_multiple_of(2) => _ = new.shutdown(3 * SECOND).await,
            _ => drop(new),
        }
        self.cluster.brokers().log.iter_mut().rev().take(3).for_each(|record| record.is_finished = true);
        match number % 3 {
            0 => read_three(client.group_consumer(name).subscribe(name, MessageFilter::All).build()?).await,
            1 => read_three(client.pull_consumer(name, name).start(QueuePosition::Earliest).build()?).await,
            _ => read_three(client.pop_consumer(name, name).build()?).await,
        }
    }

    /// Stops all other processes, and lets the first one idle until it has evicted its unused state.
    pub(super) async fn come_to_rest(&mut self) {
        self.keep_processes(1).await;
        self.audit().await;
        // Replace the transactional producer. It remembers its last 8,192 transactions, and this load would
        // take weeks to reach that cap.
        let process = &self.processes[0];
        process
            .producers
            .as_ref()
            .expect("a service has producers")
            .replace_transactional(&process.client)
            .await;
        // Replace the connections, because a link's pipes retain the capacity of their largest frame.
        self.cut(Duration::ZERO);
        sleep(60 * MINUTE).await;
        self.audit().await;
        let mut census = self.median_counts().await;
        let mut brokers = self.cluster.brokers();
        brokers.log.iter_mut().for_each(|record| record.body = body_of(record.body.len()));
        census.heap -= heap_of(&mut brokers.log);
        census.heap -= brokers.queues.values_mut().map(|queue| heap_of(&mut queue.records)).sum::<i64>();
        self.censuses.push(census);
    }

    /// The median counts over five minutes. Minimums would depend on chance, because long polls expire
    /// together and are then absent for one round trip.
    async fn median_counts(&self) -> Census {
        let mut samples = Vec::new();
        for _ in 0..301 {
            sleep(997 * MS).await;
            let usage = self.processes[0].client.usage();
            let tasks = Handle::current().metrics().num_alive_tasks();
            samples.push([tasks, usage.peers.len(), usage.client.requests as usize]);
        }
        let [tasks, peers, requests_in_flight] =
            [0, 1, 2].map(|count| samples.select_nth_unstable_by_key(150, |sample| sample[count]).1[count]);
        Census { tasks, peers, requests_in_flight, heap: 0 }
    }

    /// Completes the last census with the bytes that are `allocated`, and compares it with the first one.
    pub(super) fn count(&mut self, allocated: i64) {
        let last = self.censuses.last_mut().expect("the process has come to rest");
        last.heap += allocated;
        let last = *last;
        let first = self.censuses[0];
        if last.tasks > first.tasks
            || last.peers > first.peers
            || last.requests_in_flight > first.requests_in_flight
            || last.heap > first.heap + bounds::HEAP_GROWTH
        {
            self.application.judge().report(Violation::Growth, format!("from {first:?} to {last:?}"));
        }
    }
}

async fn read_three(consumer: impl MessageConsumer) -> Result<(), Box<dyn Error>> {
    for _ in 0..3 {
        consumer.receive().await?.settle(Ok(())).await?;
    }
    consumer.shutdown(3 * SECOND).await;
    Ok(())
}

/// Replaces `value` by a copy without spare capacity, and returns the bytes of that copy.
fn heap_of<T: Clone>(value: &mut T) -> i64 {
    measure(|| *value = value.clone()).bytes_total.cast_signed()
}
