//! Acks that are ready together, sent in one request.

use std::{
    collections::BTreeMap,
    mem,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{Certainty, Code, RequestDeadline, Transport};
use tokio::{
    sync::oneshot,
    task::yield_now,
    time::{Instant, Sleep, sleep, timeout},
};

use crate::{
    address::broker::BrokerAddress,
    cluster::retry::{call_options, certainty, retry_after},
    error::operation::OperationError,
    protocol::{
        consume::{ack::AckMessage, batch_ack::BatchAck, receipt_handle::ReceiptHandle},
        json::JsonBody,
        operation,
    },
    runtime::{tasks::BackgroundTasks, time::until},
};

/// Sends the acks of a consumer. Those for one broker share a request if they are ready together.
///
/// An ack is sent at once, unless a request with acks is in flight at its broker. Then it waits for the response to that request, up to
/// [`MAX_TURN`], and shares the next request with all others that wait.
#[derive(Debug)]
pub(super) struct AckQueues {
    transport: Transport,
    tasks: BackgroundTasks,
    /// The consumer group as brokers know it, with its namespace.
    pub(super) group: Arc<str>,
    /// The topic as brokers know it.
    pub(super) topic: Arc<str>,
    brokers: Mutex<BTreeMap<BrokerAddress, AckQueue>>,
    /// The number of the next ack. A counter without other memory that depends on it, hence `Relaxed`.
    next_number: AtomicU64,
}

/// The acks for one broker that are not part of a request yet.
#[derive(Debug, Default)]
struct AckQueue {
    waiting: Vec<WaitingAck>,
    /// Whether a [`Turn`] exists. It takes the waiting acks, or starts the next turn.
    has_turn: bool,
    /// Whether the broker does not know requests with several acks. These are all before version 5.1.3.
    is_single_only: bool,
    /// The timer of the last turn, which nobody waits for. A timer that is the earliest of its runtime wakes a thread with a system call.
    /// While this one runs, those of the next acks and turns are not the earliest.
    last_timer: Option<Pin<Box<Sleep>>>,
}

impl AckQueue {
    fn is_in_use(&self) -> bool {
        self.has_turn || !self.waiting.is_empty()
    }
}

#[derive(Debug)]
struct WaitingAck {
    number: u64,
    handle: ReceiptHandle,
    deadline: RequestDeadline,
    result: oneshot::Sender<AckResult>,
}

/// The end of the request with an ack.
#[derive(Clone, Debug)]
enum AckResult {
    Ended(Result<(), OperationError>),
    /// The ack needs a request of its own. If it was part of one with others, this is the response to that.
    Separate(Option<OperationError>),
}

impl AckQueues {
    pub(super) fn new(
        transport: Transport,
        tasks: BackgroundTasks,
        (group, topic): (Arc<str>, Arc<str>),
    ) -> Self {
        Self { transport, tasks, group, topic, brokers: Mutex::default(), next_number: AtomicU64::new(0) }
    }

    /// Acks a message at `broker`. If the future is dropped before the request is created, the ack is not sent.
    pub(super) async fn ack(
        self: &Arc<Self>,
        broker: &BrokerAddress,
        handle: &ReceiptHandle,
        deadline: RequestDeadline,
    ) -> Result<(), OperationError> {
        let began = Instant::now();
        let Some((number, mut result)) = self.enqueue(broker, handle, deadline) else {
            // Boxed, so that the future of an ack that shares a request is small.
            return Box::pin(self.send_one(broker, handle, deadline)).await;
        };
        let result = match until(deadline.at(), &mut result).await {
            Some(result) => result.ok(),
            // The transport then reports at which stage the deadline has passed.
            None if self.withdraw(broker, number) => Some(AckResult::Separate(None)),
            // The request ends at this deadline, or has ended before.
            None => timeout(MAX_TURN, result).await.ok().and_then(Result::ok),
        };
        match result {
            Some(AckResult::Ended(result)) => result,
            Some(AckResult::Separate(earlier)) => {
                let result = Box::pin(self.send_one(broker, handle, deadline)).await;
                let may_be_done = |earlier: &OperationError| certainty(earlier) == Certainty::Unknown;
                result.map_err(|error| earlier.filter(may_be_done).unwrap_or(error))
            }
            // The runtime of the request has ended, or does not run.
            None => Err(OperationError::Silent { elapsed: began.elapsed() }),
        }
    }

    /// Adds an ack to the queue of its broker. Returns its number. `None` if it needs a request of its own.
    fn enqueue(
        self: &Arc<Self>,
        broker: &BrokerAddress,
        handle: &ReceiptHandle,
        deadline: RequestDeadline,
    ) -> Option<(u64, oneshot::Receiver<AckResult>)> {
        if !BatchAck::accepts(handle) {
            return None;
        }
        let (result, receiver) = oneshot::channel();
        let number = self.next_number.fetch_add(1, Relaxed);
        let mut brokers = self.brokers();
        let known = brokers.len();
        let queue = brokers.entry(broker.clone()).or_default();
        if queue.is_single_only {
            return None;
        }
        queue.waiting.push(WaitingAck { number, handle: handle.clone(), deadline, result });
        let is_first = !mem::replace(&mut queue.has_turn, true);
        if brokers.len() > known {
            // The broker may have moved. Its earlier addresses are not needed any more.
            brokers.retain(|other, queue| other.name != broker.name || queue.is_in_use());
        }
        drop(brokers);
        if is_first {
            self.start_turn(broker.clone());
        }
        Some((number, receiver))
    }

    /// Removes an ack from the queue at its deadline. Returns false if it is part of a request.
    fn withdraw(&self, broker: &BrokerAddress, number: u64) -> bool {
        let mut brokers = self.brokers();
        let Some(queue) = brokers.get_mut(broker) else { return false };
        let Some(position) = queue.waiting.iter().position(|ack| ack.number == number) else { return false };
        let _ack = queue.waiting.remove(position);
        // The runtime of the turn may not run any more. Then the next ack starts another one.
        queue.has_turn = false;
        true
    }

    /// Sends each ack for `broker` alone from now on. Returns those that wait.
    fn separate(&self, broker: &BrokerAddress) -> Vec<WaitingAck> {
        let mut brokers = self.brokers();
        let Some(queue) = brokers.get_mut(broker) else { return Vec::new() };
        queue.is_single_only = true;
        mem::take(&mut queue.waiting)
    }

    fn start_turn(self: &Arc<Self>, broker: BrokerAddress) {
        let turn = Turn { queues: Arc::clone(self), broker, has_begun: false, timer: None };
        self.tasks.spawn_to_end(turn.run());
    }

    /// Sends `acks` in one request, and passes its result to each of them.
    async fn send_together(&self, broker: &BrokerAddress, acks: Vec<WaitingAck>, deadline: RequestDeadline) {
        let (handles, mut results): (Vec<_>, Vec<_>) =
            acks.into_iter().map(|ack| (ack.handle, ack.result)).unzip();
        let sent = tokio::select! {
            biased;
            sent = self.send(broker, &handles, deadline) => sent,
            // The request is withdrawn if it has not started.
            () = all_dropped(&mut results) => return,
        };
        let result = match sent {
            // One of the acks may be the cause, or the broker does not know such requests.
            Err(error @ OperationError::Answer { code, .. })
                if handles.len() > 1 && retry_after(&error).is_none() =>
            {
                if code == Code::REQUEST_CODE_NOT_SUPPORTED {
                    results.extend(self.separate(broker).into_iter().map(|ack| ack.result));
                }
                AckResult::Separate(Some(error))
            }
            sent => AckResult::Ended(sent),
        };
        for sender in results {
            // The future of the ack may have been dropped.
            let _ = sender.send(result.clone());
        }
    }

    async fn send(
        &self,
        broker: &BrokerAddress,
        handles: &[ReceiptHandle],
        deadline: RequestDeadline,
    ) -> Result<(), OperationError> {
        if let [handle] = handles {
            return self.send_one(broker, handle, deadline).await;
        }
        let mut batch = BatchAck::new(&broker.name);
        for handle in handles {
            batch.add(&self.group, &self.topic, handle).expect("it was accepted before it waited");
        }
        let (body, options) = (batch.to_json(), call_options(deadline));
        operation::call(&self.transport, &broker.peer, &batch, body, options).await
    }

    async fn send_one(
        &self,
        broker: &BrokerAddress,
        handle: &ReceiptHandle,
        deadline: RequestDeadline,
    ) -> Result<(), OperationError> {
        let ack = AckMessage::new(&self.group, &self.topic, handle);
        operation::call(&self.transport, &broker.peer, &ack, Bytes::new(), call_options(deadline)).await
    }

    fn brokers(&self) -> MutexGuard<'_, BTreeMap<BrokerAddress, AckQueue>> {
        // No code that can panic runs under the lock while the state is inconsistent.
        self.brokers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The right to send the next request with acks to a broker. Its drop passes it on.
struct Turn {
    queues: Arc<AckQueues>,
    broker: BrokerAddress,
    has_begun: bool,
    timer: Option<Pin<Box<Sleep>>>,
}

impl Turn {
    /// Sends acks that wait. Lasts until the response, but not longer than [`MAX_TURN`].
    async fn run(mut self) {
        // Callers whose acks have just succeeded are about to ack their next messages.
        yield_now().await;
        let Some((acks, deadline)) = self.take() else { return };
        let (queues, broker) = (Arc::clone(&self.queues), self.broker.clone());
        let mut exchange = pin!(queues.send_together(&broker, acks, deadline));
        tokio::select! {
            biased;
            () = &mut exchange => return,
            () = self.timer.insert(Box::pin(sleep(MAX_TURN))) => {}
        }
        drop(self);
        exchange.await;
    }

    /// Takes the acks of the next request, which ends at the first of their deadlines. The others are later by [`MAX_TURN`] at most.
    fn take(&mut self) -> Option<(Vec<WaitingAck>, RequestDeadline)> {
        self.has_begun = true;
        let now = Instant::now();
        let mut brokers = self.queues.brokers();
        let waiting = &mut brokers.get_mut(&self.broker)?.waiting;
        waiting.retain(|ack| !ack.result.is_closed());
        let first = waiting.iter().map(|ack| ack.deadline).min_by_key(|deadline| deadline.remaining(now))?;
        let last = first.remaining(now).saturating_add(MAX_TURN);
        let acks = waiting.extract_if(.., |ack| ack.deadline.remaining(now) <= last).take(MAX_ACKS);
        Some((acks.collect(), first))
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut brokers = self.queues.brokers();
        let Some(queue) = brokers.get_mut(&self.broker) else { return };
        // A turn that has not begun was dropped with its runtime. The next one would be dropped as well.
        queue.has_turn = self.has_begun && !queue.waiting.is_empty();
        mem::swap(&mut queue.last_timer, &mut self.timer);
        let has_next = queue.has_turn;
        drop(brokers);
        if has_next {
            self.queues.start_turn(self.broker.clone());
        }
    }
}

/// Waits until the futures of all acks were dropped.
async fn all_dropped(results: &mut [oneshot::Sender<AckResult>]) {
    for result in results {
        result.closed().await;
    }
}

/// How long the response to one request with acks delays the next request.
const MAX_TURN: Duration = Duration::from_millis(20);
/// The maximum number of acks in a request. A broker processes them one after another.
const MAX_ACKS: usize = 256;

#[cfg(test)]
mod tests {
    use rocketmq_transport::{TransportConfig, test_support::Network};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_queue_is_left_of_the_earlier_addresses_of_a_broker() {
        let mut network = Network::new(64 << 10);
        let transport = Transport::builder(TransportConfig::default()).connector(network.connector());
        let transport = transport.build().expect("valid settings");
        let tasks = BackgroundTasks::new(transport.clone());
        let queues = Arc::new(AckQueues::new(transport, tasks, ("billing".into(), "orders".into())));
        let handle = "0 1700000000000 60000 1 0 a 0 0".parse().expect("a handle");
        for name in ["a", "b"] {
            for port in 1..=100 {
                let peer = format!("{name}:{port}").parse().expect("an address");
                let broker = BrokerAddress { name: name.into(), peer };
                let deadline = RequestDeadline::after(Duration::from_secs(3));
                let respond = async {
                    let mut peer = network.accept().await;
                    let request = peer.expect().await;
                    peer.respond(&request).await;
                };
                let (acked, ()) = tokio::join!(queues.ack(&broker, &handle, deadline), respond);
                acked.expect("a confirmed ack");
            }
        }
        assert_eq!(queues.brokers().len(), 2, "{queues:?}");
    }
}
