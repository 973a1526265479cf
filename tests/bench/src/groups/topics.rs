//! The topics that the groups read, and their messages.

use std::time::Duration;

use rocketmq_client::{Message, Producer};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

use crate::{
    Result,
    messages::{BATCH, body, to_queue},
};

pub(super) const BACKLOG: &str = "BenchBacklog";
/// The messages in that topic.
pub(super) const STORED: u32 = 320_000;
/// The topic with sharding keys.
pub(super) const KEYED: &str = "BenchKeyed";
/// The topic with steady traffic.
pub(super) const LIVE: &str = "BenchLive";

/// Fills [`KEYED`] with messages whose keys follow each other at random.
pub(super) async fn store_keyed(producer: &Producer) -> Result<()> {
    let mut rng = fastrand::Rng::with_seed(0);
    for _ in 0..STORED_KEYED / BATCH {
        let mut sends = JoinSet::new();
        for _ in 0..BATCH {
            let message =
                Message::new(KEYED, body()).with_sharding_key(format!("key-{}", rng.u32(..KEYS)))?;
            let producer = producer.clone();
            sends.spawn(async move { producer.send(message).await });
        }
        sends.join_all().await.into_iter().try_for_each(|sent| sent.map(drop))?;
    }
    Ok(())
}

/// Sends messages to a queue of [`LIVE`] until a send fails.
pub(super) async fn send_steadily(producer: Producer, queue: u32) -> Result<()> {
    let mut ticks = interval(SEND_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        producer.send_with(Message::new(LIVE, body()), to_queue(LIVE, queue)).await?;
    }
}

/// More messages than a run handles.
const STORED_KEYED: u32 = 40_000;
const KEYS: u32 = 1_000;
const SEND_INTERVAL: Duration = Duration::from_millis(10);
