//! The long-lived service's senders: auto-batched, single and ordered.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use fastrand::Rng;
use rocketmq_client::{AutoBatch, Client, Duplicates, Message, Producer, SendError, SendReceipt};
use rocketmq_tests::{audit::max_copies, member::MAX_ATTEMPTS};
use tokio::{task::JoinSet, time::sleep};

use crate::{TOPICS, quota::Quota};

pub(crate) fn spawn(
    client: &Client,
    quotas: &[Arc<Quota>; 3],
    tasks: &mut JoinSet<Result<()>>,
) -> Result<()> {
    let mut id = 0;
    // A lost response causes a second copy with `Allow`, and an `Unknown` error with `Forbid`.
    for duplicates in [Duplicates::Allow, Duplicates::Forbid] {
        let builder = |kind| client.producer(format!("{kind}-{duplicates:?}")).duplicates(duplicates);
        let (plain, batching) =
            (builder("plain").build()?, builder("batching").auto_batch(AutoBatch::default()).build()?);
        for (topic, producer, count) in
            [(0, &batching, 128), (1, &plain, 32), (2, &plain, 16), (3, &plain, 16)]
        {
            for _ in 0..count {
                id += 1;
                let (producer, quota) = (producer.clone(), quotas[topic.min(2)].clone());
                let sender =
                    Sender { producer, quota, topic: TOPICS[topic].0, key: id, rng: Rng::with_seed(id) };
                if topic < 2 {
                    tasks.spawn(sender.send())
                } else {
                    tasks.spawn(sender.submit())
                };
            }
        }
    }
    Ok(())
}

struct Sender {
    producer: Producer,
    quota: Arc<Quota>,
    topic: &'static str,
    key: u64,
    rng: Rng,
}

impl Sender {
    async fn send(mut self) -> Result<()> {
        loop {
            self.quota.take().await?;
            let failures = match self.rng.u32(..2_000) {
                0 => MAX_ATTEMPTS,
                1..5 => 1,
                _ => 0,
            };
            let (message, length) = self.message(failures);
            let result = self.producer.send(message).await;
            self.print(length, "-", &result);
            self.quota.give_back(result.is_err().into()).await;
        }
    }

    /// Submits series of messages of one key without awaiting each, and resumes the key between them.
    async fn submit(mut self) -> Result<()> {
        let key = self.key.to_string();
        for series in 0_u32.. {
            let mut left = self.quota.take_up_to(24).await?;
            let mut submitted = Vec::new();
            for index in 0..left {
                // Failures are rare here, because each one stalls a Java member's queue for a second.
                let failures = u32::from(self.rng.u32(..5_000) == 0);
                let ((message, length), turn) = (self.message(failures), format!("{key}/{series}/{index}"));
                match self.producer.submit(message.with_sharding_key(&key)?).await {
                    Ok(pending) => submitted.push((length, turn, pending)),
                    Err(error) => {
                        self.print(length, &turn, &Err(error));
                        break;
                    }
                }
                // Pause sometimes, so that later messages of the series find a batch in flight.
                if self.rng.u32(..12) == 0 {
                    sleep(Duration::from_millis(1)).await;
                }
            }
            for (length, turn, pending) in submitted {
                let result = pending.await;
                self.print(length, &turn, &result);
                left -= usize::from(result.is_ok());
            }
            self.quota.give_back(left).await;
            self.producer.resume_key(self.topic, &key);
        }
        Ok(())
    }

    /// Returns a message in the format that members expect, and its body length. Some handlers are slow, so
    /// that later messages finish first.
    fn message(&mut self, failures: u32) -> (Message, usize) {
        let millis = if self.rng.u32(..200) == 0 { 20 } else { 0 };
        let most = if self.rng.u32(..500) == 0 { 32 << 10 } else { 128 };
        let body = format!("{} {millis} {failures} 1 {}", self.key, "x".repeat(self.rng.usize(..most)));
        let (length, tag) = (body.len(), if self.topic.ends_with("orders") { "paid" } else { "open" });
        (Message::new(self.topic, body).with_tag(tag), length)
    }

    fn print(&self, length: usize, turn: &str, result: &Result<SendReceipt, SendError>) {
        let (id, outcome) = match result {
            Ok(it) => {
                (it.message_id(), format!("at {} {} {}", it.broker(), it.queue().id(), it.queue_offset()))
            }
            Err(error) => {
                tracing::info!(id = error.message_id(), %error, "a send has failed");
                (error.message_id(), error.certainty().to_string())
            }
        };
        println!("sent {id} {} {length} {} {turn} {outcome}", self.topic, max_copies(result));
    }
}
