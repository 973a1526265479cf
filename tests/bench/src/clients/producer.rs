//! The producer, as an application would use it.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_bench_client::LoadCaller;
use rocketmq_client::{AutoBatch, Compression, Message, PendingSend, Producer, SendOptions};

use crate::{ClientOptions, Result, clients::Kind, wire};

/// One caller of a producer that all callers share.
#[derive(Clone)]
pub(crate) struct OurProducer {
    producer: Producer,
    topic: Arc<str>,
    body: Bytes,
}

impl OurProducer {
    pub(crate) fn new(options: &ClientOptions, kind: Kind) -> Result<Self> {
        let producer = Producer::builder(wire::GROUP).namesrv(&options.server.to_string());
        let (producer, body) = match kind {
            Kind::BatchingProducer => (producer.auto_batch(AutoBatch::default()), wire::body(options)),
            Kind::CompressingProducer => {
                let mut compression = Compression::default();
                compression.min_bytes = 1;
                (producer.compression(compression), json(options.load.body))
            }
            _ => (producer, wire::body(options)),
        };
        Ok(Self { producer: producer.build()?, topic: wire::TOPIC.into(), body })
    }

    fn message(&self) -> Message {
        Message::new(Arc::clone(&self.topic), self.body.clone())
    }
}

impl LoadCaller for OurProducer {
    async fn call(&mut self) -> Result<()> {
        self.producer.send(self.message()).await?;
        Ok(())
    }
}

/// The only caller of a producer. It keeps messages submitted, and each call waits for the oldest.
pub(crate) struct Submitting {
    caller: OurProducer,
    has_keys: bool,
    in_flight: usize,
    pending: VecDeque<PendingSend>,
    submitted: u64,
    /// The time from the submission of the last finished message to its response.
    elapsed: Duration,
}

impl Submitting {
    const KEYS: u64 = 1_000;

    pub(crate) fn new(options: &ClientOptions, kind: Kind) -> Result<Self> {
        let (caller, in_flight) = (OurProducer::new(options, kind)?, options.load.in_flight);
        let has_keys = kind == Kind::OrderedProducer;
        Ok(Self {
            caller,
            has_keys,
            in_flight,
            pending: VecDeque::new(),
            submitted: 0,
            elapsed: Duration::ZERO,
        })
    }
}

impl LoadCaller for Submitting {
    async fn call(&mut self) -> Result<()> {
        while self.pending.len() < self.in_flight {
            let mut message = self.caller.message();
            if self.has_keys {
                message = message.with_sharding_key(format!("key-{}", self.submitted % Self::KEYS))?;
            }
            self.pending.push_back(self.caller.producer.submit(message).await?);
            self.submitted += 1;
        }
        self.elapsed = self.pending.pop_front().ok_or("no message is in flight")?.await?.elapsed();
        Ok(())
    }

    fn time(&self) -> Option<Duration> {
        Some(self.elapsed)
    }
}

/// The orders of a shop as JSON, cut at `length`.
fn json(length: usize) -> Bytes {
    let orders = (1..).flat_map(|order| {
        let amount = order * 7_919 % 10_000;
        let (customer, is_paid) = (amount * 31 % 100_000, amount % 3 == 0);
        format!(r#"{{"order":{order},"customer":"C-{customer}","amount":{amount},"paid":{is_paid}}},"#)
            .into_bytes()
    });
    "[".bytes().chain(orders).take(length).collect()
}

/// A caller that commits a transaction for each message.
#[derive(Clone)]
pub(crate) struct Committing(OurProducer);

impl Committing {
    pub(crate) fn new(options: &ClientOptions) -> Result<Self> {
        Ok(Self(OurProducer::new(options, Kind::Transactions)?))
    }
}

impl LoadCaller for Committing {
    async fn call(&mut self) -> Result<()> {
        let Self(caller) = self;
        let transaction = caller.producer.begin_transaction(caller.message(), SendOptions::default()).await?;
        Ok(transaction.commit().await?)
    }
}
