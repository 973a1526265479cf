//! A service's transactions. Their decisions are stored as files in a folder, which models the database that
//! all of the group's checkers share.

use std::{fs, future, mem, path::Path, sync::Arc, time::Duration};

use anyhow::Result;
use fastrand::Rng;
use rocketmq_client::{Client, Message, Producer, SendOptions, TransactionState};
use rocketmq_tests::audit::max_copies;
use tokio::time::sleep;

use crate::{TOPICS, commands::Commands, quota::Quota};

#[derive(Clone)]
pub(crate) struct Transactions {
    producer: Producer,
    database: Arc<Path>,
}

/// What the service does with a transaction once the decision is in the database.
#[derive(Clone, Copy, Debug)]
enum Handling {
    /// Sends the decision to the broker.
    Ended,
    /// Leaves the transaction to a checker.
    Dropped,
    /// Keeps the transaction open until the process is killed.
    Orphaned,
}

impl Transactions {
    /// Builds the producer with its checker.
    pub(crate) fn new(client: &Client, database: &Path) -> Result<Self> {
        let folder = database.to_owned();
        let producer = client.producer("transactions").topics([TOPIC]);
        let producer =
            producer.transaction_checker(move |message| future::ready(check(&folder, message.message_id())));
        Ok(Self { producer: producer.build()?, database: database.into() })
    }

    /// Registers the checker. It retries, because a name server that has just restarted does not know the
    /// topic yet.
    pub(crate) async fn start(&self) {
        while let Err(error) = self.producer.start().await {
            tracing::info!(%error, "the checker has not started");
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Runs transactions one at a time. A quarter are rolled back, and a tenth are left to the checkers.
    pub(crate) async fn run(self, quota: Arc<Quota>, mut rng: Rng) -> Result<()> {
        loop {
            quota.take().await?;
            let decision =
                if rng.u32(..4) == 0 { TransactionState::Rollback } else { TransactionState::Commit };
            let handling = if rng.u32(..10) == 0 { Handling::Dropped } else { Handling::Ended };
            let has_begun = self.transact(decision, handling).await?;
            quota.give_back((!has_begun).into()).await;
        }
    }

    /// Each command is a number of transactions to keep open, with alternating decisions.
    pub(crate) async fn orphan_on_command(self) -> Result<()> {
        self.start().await;
        let mut commands = Commands::default();
        loop {
            let count = commands.next().await?.parse()?;
            for decision in DECISIONS.into_iter().cycle().take(count) {
                self.transact(decision, Handling::Orphaned).await?;
            }
        }
    }

    /// Runs one transaction, and returns whether it began. If it did not, a rollback is recorded, because a
    /// broker may still have stored the half message.
    async fn transact(&self, decision: TransactionState, handling: Handling) -> Result<bool> {
        let print = |id: &str, copies: usize, outcome: &str| {
            println!("sent {id} {TOPIC} {} {copies} - transaction {outcome}", BODY.len());
        };
        let message = Message::new(TOPIC, BODY).with_tag("open");
        let transaction = match self.producer.begin_transaction(message, SendOptions::default()).await {
            Ok(transaction) => transaction,
            Err(error) => {
                self.decide(error.message_id(), TransactionState::Rollback)?;
                print(error.message_id(), 0, "Rollback Failed");
                return Ok(false);
            }
        };
        let id = transaction.receipt().message_id().to_owned();
        let copies = max_copies(&Ok(transaction.receipt().clone()));
        self.decide(&id, decision)?;
        match handling {
            // Errors are ignored: the decision is in the database, and the broker will check for it.
            Handling::Ended if decision == TransactionState::Commit => drop(transaction.commit().await),
            Handling::Ended => drop(transaction.rollback().await),
            Handling::Dropped => drop(transaction),
            Handling::Orphaned => mem::forget(transaction),
        }
        print(&id, copies, &format!("{decision:?} {handling:?}"));
        Ok(true)
    }

    fn decide(&self, id: &str, decision: TransactionState) -> Result<()> {
        Ok(fs::write(self.database.join(format!("{id}.{decision:?}")), "")?)
    }
}

fn check(database: &Path, id: &str) -> TransactionState {
    let decision =
        DECISIONS.into_iter().find(|decision| database.join(format!("{id}.{decision:?}")).exists());
    decision.inspect(|_| println!("checked {id}")).unwrap_or(TransactionState::Unknown)
}

const DECISIONS: [TransactionState; 2] = [TransactionState::Commit, TransactionState::Rollback];
const TOPIC: &str = TOPICS[1].0;
/// Members handle this body at once and without a failure.
const BODY: &str = "0 0 0 1 transaction";
