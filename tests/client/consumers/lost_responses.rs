//! A single lost or late response delays a consumer by seconds, and loses no message.
//!
//! The sweep runs a start, a join, a failed message and a shutdown, and injects a fault into each of their
//! requests in turn.

use std::{
    collections::BTreeSet,
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{HandlerError, QueuePosition, ReceivedMessage, StartPosition};
use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::Command;
use tokio::time::{Instant, sleep};

use crate::support::{
    group_brokers::text,
    group_network::{Cluster, Fault, GROUP, Host, Order, ack_all, member, owned, started, within},
    network::{COMMIT, COMMITTED, MS, POP, PULL, lock},
    values::{HOUR, MINUTE, SECOND, count, number, queue},
    wall_clock::PausedWallClock,
};

const MAX_STALL: Duration = Duration::from_secs(12);
const INVISIBLE_TIME: Duration = Duration::from_secs(20);
const FAULTS: [Fault; 2] = [Fault::LoseOneResponse, Fault::DelayResponse(Duration::from_secs(6))];

// Each of the two queues gets one message in each round, so messages are numbered in pairs.
/// The first of the messages that end their queues when the consumer starts.
const LAST_OLD: usize = 2;
const FIRST_NEW: usize = 4;
/// The message whose first attempt fails.
const FAILING: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Member(Order),
    Pull,
    Pop,
    OrderedPop,
}

/// One run of the scenario, with two consumers.
struct Run {
    kind: Kind,
    from_latest: bool,
    cluster: Cluster,
    hosts: [Host; 2],
    processed: Arc<Mutex<BTreeSet<usize>>>,
}

impl Run {
    /// Runs the scenario with a fault for one request of one host. Returns the requests of both hosts.
    fn once(
        kind: Kind,
        from_latest: bool,
        fault: Option<(usize, usize, Fault)>,
    ) -> (Result<(), String>, [Vec<Command>; 2]) {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        #[cfg(rocketmq_simulation)]
        runtime.rng_seed(tokio::runtime::RngSeed::from_bytes(b"the same requests until the fault"));
        runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(async {
            let _clock = PausedWallClock::enter();
            fastrand::seed(1);
            let cluster = Cluster::default();
            let hosts = [(); 2].map(|()| cluster.distant_host());
            if let Some((host, index, fault)) = fault {
                hosts[host].path().single_fault = Some((index, fault));
            }
            let run = Self { kind, from_latest, cluster, hosts, processed: Arc::default() };
            (run.scenario().await, run.hosts.map(|host| host.path().seen.clone()))
        })
    }

    async fn scenario(&self) -> Result<(), String> {
        for _ in 0..2 {
            self.send();
            sleep(HOUR).await;
        }
        self.cluster.brokers().queues.values_mut().for_each(|queue| queue.is_on_disk = true);
        let first = self.start(&self.hosts[0]).await?;
        self.deliver("the first messages").await?;
        let second = self.start(&self.hosts[1]).await?;
        if let AnyConsumer::Group(second) = &second {
            self.until("the hand-over", || owned(second).len() == 1).await?;
        }
        self.deliver("the messages after the join").await?;
        self.deliver("the failed message").await?;
        self.step("the first shutdown", first.shutdown(MINUTE)).await?;
        self.deliver("the messages after the shutdown").await?;
        self.step("the last shutdown", second.shutdown(MINUTE)).await?;
        self.check_start()
    }

    /// A start that is delayed cannot tell whether the last message of a queue was sent in the meantime,
    /// since it does not rely on the clocks of client and broker to agree. It then delivers that message.
    fn check_start(&self) -> Result<(), String> {
        match lock(&self.processed).first() {
            Some(first) if self.from_latest && *first < LAST_OLD => Err("the backlog was delivered".into()),
            _ => Ok(()),
        }
    }

    fn build(&self, host: &Host) -> AnyConsumer {
        let client = host.client().build().expect("valid settings");
        let position = if self.from_latest { QueuePosition::Latest } else { QueuePosition::Earliest };
        let built = match self.kind {
            Kind::Member(order) => {
                let builder = order.of(member(&client));
                builder.start(position).retry_delays([SECOND]).build().map(AnyConsumer::Group)
            }
            Kind::Pull => {
                let builder = client.pull_consumer(GROUP, "orders");
                builder.start(position).retry_delays([SECOND]).build().map(AnyConsumer::Pull)
            }
            Kind::Pop | Kind::OrderedPop => {
                let position = if self.from_latest { StartPosition::Latest } else { StartPosition::Earliest };
                let builder = client.pop_consumer(GROUP, "orders").invisible_time(INVISIBLE_TIME);
                let builder = if self.kind == Kind::Pop { builder } else { builder.ordered() };
                builder.start(position).retry_delays([SECOND]).build().map(AnyConsumer::Pop)
            }
        };
        built.expect("valid settings")
    }

    async fn start(&self, host: &Host) -> Result<AnyConsumer, String> {
        let consumer = self.build(host);
        self.step("a start", consumer.start()).await?.map_err(|error| format!("a start failed: {error}"))?;
        let processed = Arc::clone(&self.processed);
        let handler = move |message: ReceivedMessage| {
            let number = usize::from_str_radix(message.message_id(), 16).expect("a message of the model");
            if number == FAILING && message.attempt() == 1 {
                return ready(Err(HandlerError::from("a deadlock")));
            }
            lock(&processed).insert(number);
            ready(Ok(()))
        };
        match &consumer {
            AnyConsumer::Group(consumer) => drop(consumer.spawn(count(2), handler)),
            AnyConsumer::Pull(consumer) => drop(consumer.spawn(count(2), handler)),
            AnyConsumer::Pop(consumer) => drop(consumer.spawn(count(2), handler)),
        }
        Ok(consumer)
    }

    /// Sends a message to each queue. Returns the number of all messages so far.
    fn send(&self) -> usize {
        let mut brokers = self.cluster.brokers();
        let sent = brokers.log.iter().filter(|record| record.queue.topic() == "orders").count();
        for id in 0..2 {
            brokers.send(&queue(id), id).message = sent + id as usize;
        }
        sent + 2
    }

    /// Sends messages, and waits until all are processed and committed.
    async fn deliver(&self, name: &str) -> Result<(), String> {
        let sent = self.send();
        let first = if self.from_latest { FIRST_NEW } else { 0 };
        self.until(name, || (first..sent).all(|number| lock(&self.processed).contains(&number))).await?;
        let is_committed = || (0..2).all(|id| self.cluster.committed(id) == sent / 2);
        self.until(&format!("the commit of {name}"), is_committed).await
    }

    async fn until(&self, name: &str, condition: impl Fn() -> bool) -> Result<(), String> {
        let reached = async {
            while !condition() {
                sleep(100 * MS).await;
            }
        };
        self.step(name, reached).await
    }

    async fn step<T>(&self, name: &str, step: impl Future<Output = T>) -> Result<T, String> {
        let began = Instant::now();
        match tokio::time::timeout(2 * MINUTE, step).await {
            Ok(output) if began.elapsed() <= MAX_STALL + self.unavoidable_wait() => Ok(output),
            _ => Err(format!("{name} took {:?}", began.elapsed())),
        }
    }

    /// The poll time and the invisible time of the request with the fault.
    fn unavoidable_wait(&self) -> Duration {
        let millis = |request: &Command, field| MS * number(request, field) as u32;
        let wait = |host: &Host| {
            let path = host.path();
            let request = path.seen.get(path.single_fault?.0)?;
            match request.code().0 {
                PULL => Some(millis(request, "suspendTimeoutMillis")),
                POP => Some(millis(request, "pollTime") + millis(request, "invisibleTime")),
                _ => None,
            }
        };
        self.hosts.iter().find_map(wait).unwrap_or_default()
    }
}

/// Applies each fault to each request whose index `select` returns.
fn sweep(kind: Kind, select: fn(&[Command]) -> Vec<usize>) {
    let mut failures = Vec::new();
    let mut runs = 0;
    for from_latest in [false, true] {
        let (result, requests) = Run::once(kind, from_latest, None);
        assert_eq!(result, Ok(()), "{kind:?} without a fault");
        for (host, requests) in requests.iter().enumerate() {
            for (index, fault) in select(requests).into_iter().flat_map(|at| FAULTS.map(|fault| (at, fault)))
            {
                runs += 1;
                if let (Err(error), seen) = Run::once(kind, from_latest, Some((host, index, fault))) {
                    let request = seen[host].get(index).map(|it| (it.code().0, text(it, "topic")));
                    let case = format!("latest {from_latest}, host {host}, request {index} {request:?}");
                    failures.push(format!("{case}, {fault:?}: {error}"));
                }
            }
        }
    }
    println!("{kind:?}: {} of {runs} runs failed", failures.len());
    assert!(runs > 0 && failures.is_empty(), "{}", failures.join("\n"));
}

/// Makes two tests for each kind of consumer. The attribute of a kind applies to the test of its start.
macro_rules! sweeps {
    ($($(#[$start:meta])? $name:ident: $kind:expr,)+) => {$(
        mod $name {
            use super::*;

            #[test]
            $(#[$start])?
            fn a_lost_offset_read_delays_a_start_only_briefly() {
                sweep($kind, |requests| Vec::from_iter(requests.iter().position(|it| it.code().0 == COMMITTED)));
            }

            #[test]
            #[ignore = "long: tests/run has it"]
            fn no_single_response_stalls_the_group_or_loses_a_message() {
                sweep($kind, |requests| Vec::from_iter(0..requests.len()));
            }
        }
    )+};
}

sweeps! {
    #[ignore = "long: tests/run has it"]
    group: Kind::Member(Order::Concurrent),
    #[ignore = "long: tests/run has it"]
    ordered_group: Kind::Member(Order::ByQueue),
    pull: Kind::Pull,
    #[ignore = "long: tests/run has it"]
    pop: Kind::Pop,
    #[ignore = "long: tests/run has it"]
    ordered_pop: Kind::OrderedPop,
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_hand_over_ends_although_its_commits_are_not_answered_in_time() {
    for fault in [Fault::LoseOneResponse, Fault::Lose, Fault::Delay(7 * SECOND)] {
        for order in Order::ALL {
            let cluster = Cluster::with(1, 3);
            let host = cluster.host();
            let consumer = started(order.of(host.member()).commit_interval(HOUR)).await;
            // After this time, no read of the stored offset separates two commits.
            sleep(MINUTE).await;
            assert_eq!(ack_all(&consumer).await.len(), 3);
            host.fail(COMMIT, fault);
            cluster.brokers().other_members.push("0@java".into());
            cluster.brokers().notify("a");
            let is_unlocked = || cluster.brokers().locks.is_empty();
            assert!(within(MAX_STALL, is_unlocked).await, "{fault:?} {order:?}");
            let commits = host.seen(COMMIT).len();
            sleep(MINUTE).await;
            assert_eq!(host.seen(COMMIT).len(), commits, "{fault:?} {order:?}");
        }
    }
}
