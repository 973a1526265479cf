//! Transactions whose outcome is recorded as a database row, with the transaction checker that the guide
//! recommends.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use fastrand::Rng;
use rocketmq_client::{Client, Producer, ReceivedMessage, SendOptions, Transaction, TransactionState};
use tokio::time::{Instant, sleep};

use super::{Producers, Traffic};
use crate::{
    schedules::delivery_schedules::{
        judge::{Cause, Duty, Violation},
        schedule::{
            Defect,
            service::{ORDERS, PAYMENTS, between},
        },
        seeded::stream,
    },
    support::{
        group_brokers::MESSAGE,
        network::{MS, lock},
        values::SECOND,
    },
};

/// The transactions of all processes, by message number.
#[derive(Default)]
pub(crate) struct Database(Mutex<BTreeMap<usize, Progress>>);

#[derive(Clone, Copy)]
struct Progress {
    began: Instant,
    /// The process that holds the transaction open.
    open_in: Option<usize>,
    has_row: bool,
    checks: u32,
}

impl Database {
    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }

    /// Changes a transaction, and returns its new state. A slow check can outlast the transaction's entry.
    fn update(&self, message: usize, change: impl FnOnce(&mut Progress)) -> Option<Progress> {
        let mut all = lock(&self.0);
        let progress = all.get_mut(&message)?;
        change(progress);
        Some(*progress)
    }
}

impl Traffic {
    pub(super) fn transactional_producer(self: &Arc<Self>, client: &Client, process: usize) -> Producer {
        let mut transactional = client.producer("checkout").topics([ORDERS, PAYMENTS]);
        if self.application.defect != Some(Defect::NoChecker) {
            let traffic = Arc::clone(self);
            transactional = transactional
                .transaction_checker(move |message| Arc::clone(&traffic).check(process, message));
        }
        transactional.build().expect("valid settings")
    }

    /// The transaction checker of `process`. Its first calls for a transaction may take minutes, or fail.
    async fn check(self: Arc<Self>, process: usize, message: ReceivedMessage) -> TransactionState {
        let number = message.property(MESSAGE).and_then(|it| it.parse().ok()).expect("a number");
        self.application.judge().note(format!("p{process} is asked about m{number}"));
        let asked = self.database.update(number, |progress| progress.checks += 1).expect("a transaction");
        if asked.open_in == Some(process) {
            let case = format!("p{process} calls its checker for m{number}, which it holds open");
            self.application.judge().report(Violation::Transaction, case);
        }
        let mut rng = stream(self.application.seed, ("checker", number, asked.checks));
        let is_flaky = asked.checks < 3;
        sleep(between(&mut rng, MS, if is_flaky { 200 * SECOND } else { SECOND })).await;
        match self.database.update(number, |_| ()) {
            _ if is_flaky && rng.u8(..4) == 0 => TransactionState::Unknown,
            Some(progress) if progress.has_row => TransactionState::Commit,
            Some(progress) if progress.began.elapsed() > MAX_WRITE => TransactionState::Rollback,
            _ => TransactionState::Unknown,
        }
    }
}

impl Producers {
    pub(super) fn transactional(&self) -> Producer {
        lock(&self.transactional).clone()
    }

    pub(crate) async fn replace_transactional(&self, client: &Client) {
        let new = self.traffic.transactional_producer(client, self.process);
        new.start().await.expect("the brokers run");
        *lock(&self.transactional) = new;
    }

    /// Simulates a database write of up to a minute. Then commits, rolls back, or leaves the decision to the
    /// broker's checks.
    pub(super) async fn transact(&self, topic: &str, mut rng: Rng) {
        let Some((number, transaction)) = self.begin(topic).await else { return };
        sleep(between(&mut rng, MS, MAX_WRITE / 2)).await;
        let has_row = rng.u8(..4) > 0;
        self.decide(number, has_row);
        let began = Instant::now();
        let ended = match has_row {
            _ if rng.u8(..8) == 0 => return self.traffic.application.judge().allow_delay(number),
            true => transaction.commit().await,
            false => transaction.rollback().await,
        };
        let mut judge = self.traffic.application.judge();
        if let Err(error) = ended {
            judge.call_failed(&self.place(), began, Cause::fails_sends, error);
        }
        // A lost commit has to wait for a transaction checker, which may be slow or failing.
        if judge.incidents.any(&self.place(), began, Cause::fails_sends) {
            judge.allow_delay(number);
        }
    }

    /// Writes a payment's row but never commits, like a process that is about to crash.
    pub(crate) async fn abandon_payment(&self) {
        if let Some((number, _)) = self.begin(PAYMENTS).await {
            self.decide(number, true);
        }
    }

    async fn begin(&self, topic: &str) -> Option<(usize, Transaction)> {
        let Traffic { database, application, .. } = &*self.traffic;
        let (number, message) = self.traffic.message(topic, 100, Duty::Forbidden(Violation::Transaction));
        if topic == PAYMENTS {
            // The topic is only read at an audit.
            application.judge().allow_delay(number);
        }
        let began = Instant::now();
        lock(&database.0).insert(number, Progress { began, open_in: None, has_row: false, checks: 0 });
        let begun = self.transactional().begin_transaction(message, SendOptions::default()).await;
        let transaction = begun
            .map_err(|error| application.judge().call_failed(&self.place(), began, Cause::fails_sends, error))
            .ok()?;
        database.update(number, |progress| progress.open_in = Some(self.process));
        Some((number, transaction))
    }

    fn decide(&self, number: usize, has_row: bool) {
        self.traffic
            .database
            .update(number, |progress| *progress = Progress { open_in: None, has_row, ..*progress });
        let mut judge = self.traffic.application.judge();
        judge.note(format!("p{} ends the transaction m{number}, with a row: {has_row}", self.process));
        if has_row {
            judge.set_duty(number, Duty::Required);
        }
    }
}

/// After this time, a transaction checker treats a missing row as a rollback.
const MAX_WRITE: Duration = Duration::from_secs(120);
