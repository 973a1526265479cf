//! A service's producers: plain sends, `submit`, transactions and requests. They report each outcome to the
//! invariant checker.

mod transactions;

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use fastrand::Rng;
use rocketmq_client::{Client, Message, Producer, SendError, SendOptions};
use rocketmq_transport::{Certainty, RequestDeadline};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep},
};

use self::transactions::Database;
use super::{
    application::{Application, Fate},
    judge::{Cause, Duty, Place, Violation, bounds},
    schedule::service::{CLICKS, EVENTS, Load, MAILS, ORDERS, PAYMENTS, PRICES, TAG, between},
    seeded::stream,
};
use crate::support::{
    group_brokers::{MESSAGE, body_of},
    network::lock,
    values::SECOND,
};

/// What the producers of all processes share.
pub(super) struct Traffic {
    /// `None` while the service is idle.
    pub(super) load: watch::Sender<Option<Load>>,
    pub(super) database: Database,
    application: Arc<Application>,
    next_message: AtomicUsize,
    /// The earliest time for the next message with a slow handler. More frequent slow messages would occupy
    /// all handlers.
    next_slow_message: Mutex<Instant>,
}

impl Traffic {
    pub(super) fn new(application: Arc<Application>) -> Arc<Self> {
        Arc::new(Self {
            load: watch::Sender::new(None),
            database: Database::default(),
            application,
            next_message: AtomicUsize::new(FIRST_MESSAGE),
            next_slow_message: Mutex::new(Instant::now()),
        })
    }

    /// Creates a message and registers it with the invariant checker. Returns its number and the message.
    fn message(&self, topic: &str, length: usize, duty: Duty) -> (usize, Message) {
        let number = self.next_message.fetch_add(1, Relaxed);
        self.application.judge().add(number, topic, duty);
        let message = Message::new(topic, body_of(length)).with_tag(TAG);
        (number, message.with_property(MESSAGE, number.to_string()).expect("a valid property"))
    }

    /// A message with a random length, fate and key.
    fn random_message(&self, topic: &str, load: Load, rng: &mut Rng) -> (usize, Message) {
        let longest = if rng.u8(..40) == 0 { load.max_body } else { 2_000 };
        let (number, message) = self.message(topic, (longest >> rng.u8(..10)).max(1), Duty::Optional);
        let mut next_slow = lock(&self.next_slow_message);
        let fate = match rng.u8(..100) {
            0 if topic != CLICKS => Fate::Poison,
            1..4 => Fate::Fails(rng.u32(1..3)),
            4 if *next_slow <= Instant::now() => {
                let time = between(rng, SECOND, load.max_work);
                *next_slow = Instant::now() + time / 3;
                Fate::Takes(time)
            }
            _ => Fate::Fails(0),
        };
        self.application.set_fate(number, fate);
        // Half of the messages share one hot key. A slow message gets its own key.
        let key = match fate {
            _ if topic != EVENTS => return (number, message),
            Fate::Takes(_) => number,
            _ => rng.usize(..40).saturating_sub(20),
        };
        (number, message.with_sharding_key(format!("customer-{key}")).expect("a valid key"))
    }
}

/// The producers of one process.
pub(super) struct Producers {
    pub(super) plain: Producer,
    transactional: Mutex<Producer>,
    process: usize,
    traffic: Arc<Traffic>,
    calls: Mutex<JoinSet<()>>,
    is_closed: AtomicBool,
}

impl Producers {
    pub(super) fn new(client: &Client, process: usize, traffic: Arc<Traffic>) -> Arc<Self> {
        Arc::new(Self {
            plain: client.producer("shop").build().expect("valid settings"),
            transactional: Mutex::new(traffic.transactional_producer(client, process)),
            process,
            traffic,
            calls: Mutex::default(),
            is_closed: AtomicBool::new(false),
        })
    }

    /// Makes calls at the rate of the current load, until [`finish`](Self::finish).
    pub(super) async fn run(self: Arc<Self>) {
        while self.transactional().start().await.is_err() {
            sleep(5 * SECOND).await;
        }
        let mut rng = stream(self.traffic.application.seed, ("load", self.process));
        let mut loads = self.traffic.load.subscribe();
        loop {
            let load = *loads.wait_for(Option::is_some).await.expect("the sender lives");
            let Some(load) = load.filter(|_| !self.is_closed.load(Relaxed)) else { return };
            self.spawn(Arc::clone(&self).call(load, rng.fork()));
            sleep(load.pause.mul_f64(2.0 * rng.f64())).await;
        }
    }

    pub(super) fn spawn(&self, call: impl Future<Output = ()> + Send + 'static) {
        lock(&self.calls).spawn(call);
    }

    /// Whether a call is in progress.
    pub(super) fn is_busy(&self) -> bool {
        let mut calls = lock(&self.calls);
        while let Some(ended) = calls.try_join_next() {
            ended.expect("no call panics");
        }
        !calls.is_empty()
    }

    /// Stops making calls, and waits for the calls in progress.
    pub(super) async fn finish(&self) {
        self.is_closed.store(true, Relaxed);
        while self.is_busy() {
            sleep(SECOND).await;
        }
    }

    pub(super) fn abort(&self) {
        lock(&self.calls).abort_all();
    }

    async fn call(self: Arc<Self>, load: Load, mut rng: Rng) {
        let mut contents = rng.fork();
        let mut message = |topic| self.traffic.random_message(topic, load, &mut contents);
        match rng.u8(..16) {
            0..5 => self.send(message(ORDERS)).await,
            5..7 => self.send(message(CLICKS)).await,
            7..10 => self.submit(Vec::from_iter((0..rng.u8(1..4)).map(|_| message(EVENTS)))).await,
            10..12 => self.submit(Vec::from_iter((0..rng.u8(1..6)).map(|_| message(MAILS)))).await,
            12 => self.transact(if rng.bool() { ORDERS } else { PAYMENTS }, rng).await,
            _ => self.request().await,
        }
    }

    async fn send(&self, (number, message): (usize, Message)) {
        self.sent(number, Instant::now(), self.plain.send(message).await);
    }

    /// Reports the outcome of a send that started at `began`.
    fn sent<T>(&self, message: usize, began: Instant, result: Result<T, SendError>) {
        let mut judge = self.traffic.application.judge();
        let Err(error) = result else { return judge.set_duty(message, Duty::Required) };
        if error.certainty() != Certainty::Unknown {
            judge.set_duty(message, Duty::Forbidden(Violation::WrongCertainty));
        }
        judge.call_failed(&self.place(), began, Cause::fails_sends, error);
    }

    fn place(&self) -> Place {
        Place::process(self.process)
    }

    /// Submits `count` messages of 10 kB as fast as the producer takes them.
    pub(super) async fn import(self: Arc<Self>, count: usize) {
        self.submit(Vec::from_iter((0..count).map(|_| self.traffic.message(MAILS, 10_000, Duty::Optional))))
            .await;
    }

    async fn submit(&self, messages: Vec<(usize, Message)>) {
        let began = Instant::now();
        let mut pending = Vec::new();
        self.plain.resume_all_keys();
        for (number, message) in messages {
            pending.push((number, self.plain.submit(message).await));
        }
        for (number, submitted) in pending {
            self.sent(number, began, async { submitted?.await }.await);
        }
    }

    async fn request(&self) {
        let began = Instant::now();
        let (_, message) = self.traffic.message(PRICES, 20, Duty::Optional);
        // A client's consumers share a connection, so the request may wait behind another consumer's backlog.
        let backlog = self.traffic.application.judge().backlog(PRICES);
        let mut options = SendOptions::default();
        options.deadline = Some(RequestDeadline::after(bounds::DELAY + backlog));
        if let Err(error) = self.plain.request(message, options).await {
            // Any process may have taken the request.
            self.traffic.application.judge().call_failed(
                &Place::ANYWHERE,
                began,
                Cause::delays_messages,
                error,
            );
        }
    }
}

/// The first message number that producers use. It is above any record index, so the two cannot collide.
const FIRST_MESSAGE: usize = 1_000_000_000;
