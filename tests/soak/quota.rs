//! How much the long-lived service may send. Only operations that succeed count, so a role that keeps failing
//! stops the run.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use tokio::{
    sync::{Mutex, Semaphore},
    time::{interval, sleep},
};

use crate::commands::Commands;

/// The quota of each role.
#[derive(Default)]
pub(crate) struct Quotas {
    /// One quota for each entry of [`SHARES`].
    pub(crate) sends: [Arc<Quota>; 3],
    pub(crate) transactions: Arc<Quota>,
    pub(crate) requests: Arc<Quota>,
}

impl Quotas {
    /// Executes commands of the form `<units> <seconds>`. Each spreads that many [`UNIT`]s over that time, so
    /// that every fault hits live traffic.
    pub(crate) async fn follow_commands(self) -> Result<()> {
        let mut commands = Commands::default();
        loop {
            let line = commands.next().await?;
            let (units, seconds) = line.split_once(' ').context("a command has two numbers")?;
            let units = units.parse::<usize>()?;
            let ticks = 10 * seconds.parse::<usize>()?;
            let mut timer = interval(Duration::from_millis(100));
            for tick in 0..ticks {
                timer.tick().await;
                let part_of = |total: usize| total * (tick + 1) / ticks - total * tick / ticks;
                for (quota, share) in self.sends.iter().zip(SHARES) {
                    quota.left.add_permits(share * part_of(units));
                }
                for quota in [&self.transactions, &self.requests] {
                    quota.left.add_permits(part_of(units.div_ceil(UNITS_PER_TRANSACTION)));
                }
            }
        }
    }
}

/// The operations that the tasks of one role may still begin.
pub(crate) struct Quota {
    left: Semaphore,
    /// Serialises the tasks that take several permits. Otherwise each would get only one.
    turn: Mutex<()>,
}

impl Default for Quota {
    fn default() -> Self {
        Self { left: Semaphore::new(0), turn: Mutex::new(()) }
    }
}

impl Quota {
    pub(crate) async fn take(&self) -> Result<()> {
        self.left.acquire().await?.forget();
        Ok(())
    }

    /// Waits for at least one permit, takes up to `most`, and returns how many it took.
    pub(crate) async fn take_up_to(&self, most: usize) -> Result<usize> {
        let _turn = self.turn.lock().await;
        self.take().await?;
        Ok(1 + self.left.forget_permits(most - 1))
    }

    /// Returns the permits of `failed` operations, after a backoff.
    pub(crate) async fn give_back(&self, failed: usize) {
        if failed > 0 {
            sleep(Duration::from_millis(500)).await;
            self.left.add_permits(failed);
        }
    }
}

/// How many messages of a unit are auto-batched, sent singly, and sent in order.
const SHARES: [usize; 3] = [5, 1, 4];
pub(crate) const UNIT: usize = SHARES[0] + SHARES[1] + SHARES[2];
/// One transaction and one request are made per this many units.
pub(crate) const UNITS_PER_TRANSACTION: usize = 20;
