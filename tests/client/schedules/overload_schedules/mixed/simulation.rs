//! Runs a mix against the broker model. Times count from the start of the load.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use rocketmq_client::{
    Attempt, LateOutcome, Message, MessageQueue, Producer, SendError, SendOptions, ShutdownReport,
    transport::{Limit, RequestDeadline},
};
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::mix::{Event, Flow, Method, Mix, ORDERS, Pace, REFUNDS, Shape};
use crate::{
    schedules::{
        delivery_schedules::seeded::with_runtime,
        overload_schedules::{
            records::{Call, add_requests},
            schedule::SOCKET_BYTES,
        },
    },
    support::{
        group_brokers::{Capacity, MESSAGE, body_of},
        group_network::{Cluster, Fault, Host},
        link::Link,
        network::{SEND, lock},
        values::MINUTE,
    },
};

pub(super) struct Run {
    /// In the order of their numbers.
    pub(super) calls: Vec<Call>,
    /// The index of each call's flow.
    flows: Vec<usize>,
    /// For each call, how many connections were opened after it was made.
    pub(super) later_connections: Vec<usize>,
    /// For each call, whether it failed and `late_outcome` then reported it as stored.
    pub(super) is_stored_late: Vec<bool>,
    /// Whether a `flush` after the last call succeeded.
    pub(super) is_flushed: bool,
    pub(super) shutdown: Option<ShutdownReport>,
}

impl Run {
    pub(super) fn with_flows<'a>(&'a self, mix: &'a Mix) -> impl Iterator<Item = (&'a Flow, &'a Call)> {
        self.flows.iter().map(|index| &mix.flows[*index]).zip(&self.calls)
    }

    pub(super) fn of_flow(&self, index: usize) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(move |call| self.flows[call.number] == index)
    }
}

pub(super) fn simulate(mix: &Mix) -> Run {
    with_runtime(mix.seed, |runtime| runtime.block_on(run(mix)))
}

async fn run(mix: &Mix) -> Run {
    let cluster = Cluster::default();
    for (topic, broker) in [(ORDERS, "a"), (REFUNDS, "b")] {
        cluster.fill(&MessageQueue::new(topic, broker, 0), 0);
        let ample = Capacity { per_second: 1_000_000, max_wait: None };
        // A broker with a capacity keeps reading while requests wait. No request has this code.
        cluster.brokers().backlogs.set_capacity(broker, 0, ample);
    }
    let host = cluster.host();
    if mix.has_dead_broker {
        cluster.fill(&MessageQueue::new(ORDERS, "c", 0), 0);
        host.path().redirects.insert("c:1", None);
    }
    let link = Link::new(host.clone(), mix.round_trip).with_socket_buffer(SOCKET_BYTES);
    let producer = connect(mix, &host, &link).await;
    if let Some(bandwidth) = mix.bandwidth {
        link.set_upstream(bandwidth);
    }
    if let Some(delay) = mix.refunds_delay {
        host.path().faulty_broker = Some("b");
        host.fail(SEND, Fault::DelayResponse(delay));
    }
    host.path().exchanges = Some(Vec::new());

    let start = Instant::now();
    let load = Arc::new(Load {
        mix: mix.clone(),
        cluster: cluster.clone(),
        producer,
        start,
        made: Mutex::default(),
    });
    let flows = join_all((0..mix.flows.len()).map(|index| Arc::clone(&load).run_flow(index)));
    let event = async {
        sleep(mix.event_at).await;
        match mix.event {
            Some(Event::Pause(time)) => cluster.brokers().backlogs.freeze("a", time),
            Some(Event::Suspension(time)) => link.pause(time),
            Some(Event::Outage(time)) => {
                host.crash();
                sleep(time).await;
                host.path().refuses_connections = false;
            }
            Some(Event::DeadConnection) => link.silence(),
            Some(Event::RefundsDown) => cluster.brokers().stop_master("b"),
            Some(Event::Slowdown(delay)) => host.fail(SEND, Fault::DelayResponse(delay)),
            None => {}
        }
    };
    let shutdown = async {
        if mix.shape != Shape::Shutdown {
            return None;
        }
        sleep(mix.length).await;
        Some(load.producer.shutdown(mix.flows[0].timeout / 2).await)
    };
    let (calls, (), shutdown) = tokio::join!(flows, event, shutdown);
    let is_flushed = load.producer.flush().await.is_ok();
    let mut calls = Vec::from_iter(calls.into_iter().flatten());
    calls.sort_by_key(|call| call.number);
    // A request from the last calls may still be in transit.
    sleep(MINUTE).await;
    let exchanges = host.path().exchanges.take().expect("the path records them");
    add_requests(&mut calls, &exchanges, start, mix.round_trip / 2);
    let (flows, later_connections) = lock(&load.made)
        .iter()
        .map(|(flow, connections)| (*flow, cluster.connections() - connections))
        .unzip();
    let is_stored_late = join_all(calls.iter().map(is_stored_late)).await;
    Run { calls, flows, later_connections, is_stored_late, is_flushed, shutdown }
}

async fn is_stored_late(call: &Call) -> bool {
    let Err(error) = &call.result else { return false };
    matches!(error.late_outcome(MINUTE).await, LateOutcome::Stored { .. })
}

/// Builds a producer that has its routes and connections, for which a short timeout would leave no time.
async fn connect(mix: &Mix, host: &Host, link: &Link) -> Producer {
    let client = host.client().connector(Arc::new(link.clone())).build().expect("valid settings");
    let mut producer = client.producer("shop").timeout(mix.flows[0].timeout);
    if let Some(requests) = mix.max_in_flight {
        producer = producer.max_in_flight(Limit { requests: requests.into(), bytes: 1 << 30 });
    }
    let producer = producer.build().expect("valid settings");
    for topic in [ORDERS, REFUNDS] {
        let flow = Flow { topic, timeout: MINUTE, ..Flow::small(MINUTE) };
        send(&producer, &flow, message(&flow, 0)).await.expect("the cluster is healthy");
    }
    producer
}

struct Load {
    mix: Mix,
    producer: Producer,
    start: Instant,
    cluster: Cluster,
    /// For each call so far, the index of its flow and the number of connections opened before it.
    made: Mutex<Vec<(usize, usize)>>,
}

impl Load {
    async fn run_flow(self: Arc<Self>, index: usize) -> Vec<Call> {
        let flow = self.mix.flows[index];
        if let Pace::Rounds(size, interval) = flow.pace {
            return self.run_rounds(index, size, interval).await;
        }
        let mut tasks = JoinSet::new();
        for time in flow.times(&self.mix) {
            sleep_until(self.start + time).await;
            let load = Arc::clone(&self);
            let (returned, has_returned) = oneshot::channel();
            tasks.spawn(async move {
                let mut calls = vec![load.call(index, Some(returned)).await];
                while matches!(flow.pace, Pace::Tasks(_)) && load.start.elapsed() < load.mix.length {
                    calls.push(load.call(index, None).await);
                }
                calls
            });
            if flow.method == (Method::Submit { is_one_loop: true }) {
                _ = has_returned.await;
            }
        }
        tasks.join_all().await.into_iter().flatten().collect()
    }

    async fn run_rounds(&self, index: usize, size: usize, interval: Duration) -> Vec<Call> {
        let mut calls = Vec::new();
        while self.start.elapsed() < self.mix.length {
            let next = Instant::now() + interval;
            calls.extend(join_all((0..size).map(|_| self.call(index, None))).await);
            sleep_until(next).await;
        }
        calls
    }

    /// Makes one call. Drops `returned` when `submit` has returned.
    async fn call(&self, index: usize, returned: Option<oneshot::Sender<()>>) -> Call {
        let flow = &self.mix.flows[index];
        let number = {
            let mut made = lock(&self.made);
            made.push((index, self.cluster.connections()));
            made.len() - 1
        };
        let message = message(flow, number);
        let called = self.start.elapsed();
        let mut began = called;
        let result = match flow.method {
            Method::Send => send(&self.producer, flow, message).await,
            Method::Oneway => self.producer.send_oneway(message).await.map(|sent| sent.attempts().to_vec()),
            Method::Submit { .. } => {
                let submitted = self.producer.submit(message).await;
                began = self.start.elapsed();
                drop(returned);
                async { Ok(submitted?.await?.attempts().to_vec()) }.await
            }
        };
        Call {
            number,
            rank: number,
            called,
            began,
            ended: self.start.elapsed(),
            result,
            requests: Vec::new(),
        }
    }
}

async fn send(producer: &Producer, flow: &Flow, message: Message) -> Result<Vec<Attempt>, SendError> {
    let mut options = SendOptions::default();
    options.deadline = Some(RequestDeadline::after(flow.timeout));
    Ok(producer.send_with(message, options).await?.attempts().to_vec())
}

fn message(flow: &Flow, number: usize) -> Message {
    let message = Message::new(flow.topic, body_of(flow.body_bytes));
    message.with_property(MESSAGE, number.to_string()).expect("a valid property")
}
