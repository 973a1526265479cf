//! The consumers, as an application would use them.

use std::{process, time::Duration};

use rocketmq_bench_client::LoadCaller;
use rocketmq_client::{
    Client, Consumer, GroupConsumer, MessageFilter, PullConsumer, QueuePosition, StartPosition,
};

use crate::{
    ClientOptions, Result,
    messages::{self, TIMED_TOPIC},
    wire::TOPIC,
};

/// One caller of a [`Consumer`] that all callers share. It acks each message before it receives the next one.
#[derive(Clone)]
pub(crate) struct PopCaller {
    consumer: Consumer,
    receipts: Receipts,
}

/// The same with a [`PullConsumer`].
#[derive(Clone)]
pub(crate) struct PullCaller {
    consumer: PullConsumer,
    receipts: Receipts,
}

/// The same with a [`GroupConsumer`].
#[derive(Clone)]
pub(crate) struct GroupCaller {
    consumer: GroupConsumer,
    receipts: Receipts,
}

impl PopCaller {
    pub(crate) fn new(options: &ClientOptions) -> Result<Self> {
        let (client, group, topic) = subscription(options)?;
        let consumer = client.consumer(group, topic).start(StartPosition::Earliest).build()?;
        Ok(Self { consumer, receipts: Receipts::new()? })
    }
}

impl PullCaller {
    pub(crate) fn new(options: &ClientOptions) -> Result<Self> {
        let (client, group, topic) = subscription(options)?;
        let consumer = client.pull_consumer(group, topic).start(QueuePosition::Earliest).build()?;
        Ok(Self { consumer, receipts: Receipts::new()? })
    }
}

impl GroupCaller {
    pub(crate) fn new(options: &ClientOptions) -> Result<Self> {
        let (client, group, topic) = subscription(options)?;
        let consumer = client.group_consumer(group).subscribe(topic, MessageFilter::All);
        Ok(Self { consumer: consumer.start(QueuePosition::Earliest).build()?, receipts: Receipts::new()? })
    }
}

/// The client, a group that is new, and the topic.
fn subscription(options: &ClientOptions) -> Result<(Client, String, &str)> {
    let client = Client::builder().namesrv(&options.server.to_string()).build()?;
    let topic =
        if options.rate.is_some() { options.timed_topic.as_deref().unwrap_or(TIMED_TOPIC) } else { TOPIC };
    Ok((client, format!("bench-consumers-{}", process::id()), topic))
}

impl LoadCaller for PopCaller {
    async fn call(&mut self) -> Result<()> {
        loop {
            let delivery = self.consumer.receive().await?;
            if self.receipts.add(delivery.body())? {
                return Ok(delivery.ack().await?);
            }
        }
    }

    fn time(&self) -> Option<Duration> {
        self.receipts.last
    }
}

impl LoadCaller for PullCaller {
    async fn call(&mut self) -> Result<()> {
        loop {
            let message = self.consumer.receive().await?;
            message.ack();
            if self.receipts.add(message.body())? {
                return Ok(());
            }
        }
    }

    fn time(&self) -> Option<Duration> {
        self.receipts.last
    }
}

impl LoadCaller for GroupCaller {
    async fn call(&mut self) -> Result<()> {
        loop {
            let delivery = self.consumer.receive().await?;
            let counts = self.receipts.add(delivery.body())?;
            delivery.ack();
            if counts {
                return Ok(());
            }
        }
    }

    fn time(&self) -> Option<Duration> {
        self.receipts.last
    }
}

/// The times from send to receipt, if messages have the time when they were sent.
#[derive(Clone, Copy)]
struct Receipts {
    start_us: i64,
    last: Option<Duration>,
}

impl Receipts {
    fn new() -> Result<Self> {
        Ok(Self { start_us: messages::now_us()?, last: None })
    }

    /// Returns whether the message counts. One that was sent before the start of this process does not.
    fn add(&mut self, body: &[u8]) -> Result<bool> {
        let Some(sent) = messages::sent_us(body) else { return Ok(true) };
        self.last = Some(Duration::from_micros((messages::now_us()? - sent).max(0) as u64));
        Ok(sent >= self.start_us)
    }
}
