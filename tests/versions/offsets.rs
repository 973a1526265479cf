//! Offsets, and where a new group begins.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use rocketmq_client::{MessageFilter, QueuePosition, ReceivedMessage, SendOptions, TimeBoundary};
use tokio::time::sleep;

use crate::{
    Support,
    fixture::{BUDGET, Fixture, body, eventually, within},
};

pub(crate) async fn range_and_commit(it: &Fixture) -> Result<Support> {
    it.create_typed("NORMAL", 2).await?;
    let (producer, offsets) = (it.producer()?.build()?, it.client()?.offsets().timeout(BUDGET));
    let mut options = SendOptions::default();
    options.queue = Some(it.queue());
    producer.send_batch(&[0, 1, 2].map(|number| it.message(number)), options).await?;
    it.read(3).await?;
    let queues = offsets.queues(&it.name).await?;
    assert_eq!(values(offsets.earliest(queues.clone()).await.into_complete()?), [0, 0]);
    assert_eq!(values(offsets.latest(queues).await.into_complete()?), [3, 0]);
    // A stored 0 differs from no offset.
    assert_eq!(values(offsets.committed(&it.name, [it.queue()]).await.into_complete()?), [None]);
    for offset in [2, 0] {
        offsets.commit(&it.name, [(it.queue(), offset)]).await.into_complete()?;
        it.wait_for_commit(offset).await?;
    }
    Ok(Support::Works)
}

pub(crate) async fn by_time(it: &Fixture) -> Result<Support> {
    let history = History::store(it).await?;
    let offsets = it.client()?.offsets().timeout(BUDGET);
    let mut times = Vec::from_iter(history.messages.iter().map(ReceivedMessage::stored_at));
    times.dedup();
    let mut wrong = Vec::new();
    for time in times.into_iter().flat_map(|time| [time - MS, time, time + MS]) {
        let last_until = (history.first_from(time + MS) - 1).max(0);
        for (boundary, expected) in
            [(TimeBoundary::Lower, history.first_from(time)), (TimeBoundary::Upper, last_until)]
        {
            let found = values(offsets.at_time(time, boundary, [it.queue()]).await.into_complete()?)[0];
            if found != expected {
                wrong.push((boundary, expected, found));
            }
        }
    }
    assert_eq!(wrong, [], "boundary, right and found offset");
    Ok(Support::Works)
}

pub(crate) async fn start_by_time(it: &Fixture) -> Result<Support> {
    let history = History::store(it).await?;
    it.warnings.expect(&["start_skips_messages"]);
    for (number, (time, offset)) in history.times().into_iter().enumerate() {
        let (start, group) = (QueuePosition::Time(time), |kind| format!("{}-{kind}-{number}", it.name));
        let consumer = it.client()?.pull_consumer(group("pull"), &*it.name).start(start).build()?;
        let pulled = within("pulled message", consumer.receive()).await??;
        assert_eq!(pulled.queue_offset(), offset);
        pulled.ack();
        let member = it.client()?.group_consumer(group("member")).subscribe(&*it.name, MessageFilter::All);
        let member = member.start(start).build()?;
        let delivery = within("message of the member", member.receive()).await??;
        assert_eq!(delivery.queue_offset(), offset);
        delivery.ack();
    }
    Ok(Support::Works)
}

pub(crate) async fn start_at_latest(it: &Fixture) -> Result<Support> {
    it.create().await?;
    it.send(["backlog"; 3]).await?;
    it.read(3).await?;
    let client = it.client()?;
    let consumer = |group: &str| client.pull_consumer(group, &*it.name).start(QueuePosition::Latest).build();
    it.warnings.expect(&["start_skips_messages"]);
    let new = consumer(&format!("{}-new", it.name))?;
    eventually(async || Ok(new.start().await?)).await?;
    it.send(["news"]).await?;
    let news = within("message", new.receive()).await??;
    assert_eq!(body(&news), "news");
    news.ack();
    // A group that has committed 0 is not new.
    client.offsets().timeout(BUDGET).commit(&it.name, [(it.queue(), 0)]).await.into_complete()?;
    it.wait_for_commit(0).await?;
    let old = consumer(&it.name)?;
    let backlog = within("backlog", old.receive()).await??;
    assert_eq!(backlog.queue_offset(), 0);
    backlog.ack();
    Ok(Support::Works)
}

/// A queue with two messages, a batch of 199, and two more messages. Each of the five sends has a time of its
/// own.
pub(crate) struct History {
    pub(crate) messages: Vec<ReceivedMessage>,
}

impl History {
    /// Creates the topic and fills it.
    pub(crate) async fn store(it: &Fixture) -> Result<Self> {
        it.create().await?;
        let producer = it.producer()?.build()?;
        for numbers in [0..1, 1..2, 2..201, 201..202, 202..203] {
            let messages =
                Vec::from_iter(numbers.map(|number| it.message(number).with_keys([format!("k{number}")])));
            match &messages[..] {
                [single] => drop(producer.send(single.clone()).await?),
                batch => drop(producer.send_batch(batch, SendOptions::default()).await?),
            }
            // The gap makes a message the nearest one to the millisecond after it.
            sleep(10 * MS).await;
        }
        let messages = it.read(203).await?;
        ensure!(messages[2].stored_at() == messages[200].stored_at(), "the batch has several times");
        Ok(Self { messages })
    }

    /// The offset of the first message that was stored at `time` or later.
    fn first_from(&self, time: SystemTime) -> i64 {
        let found = self.messages.iter().find(|message| message.stored_at() >= time);
        found.map_or(203, ReceivedMessage::queue_offset)
    }

    /// Times at which old brokers name a wrong offset, each with the right one: just after a message, at the
    /// batch, and just after it.
    pub(crate) fn times(&self) -> [(SystemTime, i64); 3] {
        let time = |offset: usize| self.messages[offset].stored_at();
        [(time(0) + MS, 1), (time(2), 2), (time(2) + MS, 201)]
    }

    /// The same in milliseconds, for `rmq`.
    pub(crate) fn times_ms(&self) -> [(u128, i64); 3] {
        self.times()
            .map(|(time, offset)| (time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis(), offset))
    }
}

fn values<Q, T>(results: Vec<(Q, T)>) -> Vec<T> {
    results.into_iter().map(|(_, value)| value).collect()
}

const MS: Duration = Duration::from_millis(1);
