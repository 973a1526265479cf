//! Consumers of different kinds in one group, as during a rolling deployment that changes the kind.

use std::{collections::BTreeSet, ops::Range};

use anyhow::{Context, Result};
use futures_util::future::select_all;
use rocketmq_client::{GroupConsumer, PopConsumer, PullConsumer, QueuePosition};

use crate::{
    Support,
    consumers::popping,
    fixture::{BUDGET, Fixture, body, within},
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Group,
    Pull,
    Pop,
}

/// The `old` consumer runs alone, then beside the `new` one, which finally runs alone. Messages may be
/// delivered twice, but none may be lost.
pub(crate) async fn migrate(it: &Fixture, old: Kind, new: Kind) -> Result<Support> {
    if [old, new].contains(&Kind::Pop) && (it.is_behind_proxy() || it.is_before([5, 0, 0])) {
        return Ok(Support::NotApplicable);
    }
    it.create_typed("NORMAL", 2).await?;
    if [old, new].contains(&Kind::Group) {
        it.warnings.expect(&["group_has_rebalancing_members"]);
    }
    if [old, new].contains(&Kind::Pop) {
        it.warnings.expect(&["consumer_waits_for_member"]);
    }
    // Each consumer notices the other's commits.
    it.warnings.expect(&["earlier_offset_ignored", "later_offset_ignored"]);
    let old = Consumer::start(it, old).await?;
    deliver(it, 0..10, &[&old]).await?;
    let new = if new == Kind::Pop && it.target.has_pop_in_rocksdb {
        // A POP consumer that may not ask the members would skip whatever the group pulls, so the old
        // consumer stops first. The broker still holds its last pulls, until these messages end them.
        old.shutdown().await;
        it.send(10..20).await?;
        it.read(20).await?;
        let new = Consumer::start(it, new).await?;
        receive(10..20, &[&new]).await?;
        new
    } else {
        let new = Consumer::start(it, new).await?;
        deliver(it, 10..20, &[&old, &new]).await?;
        old.shutdown().await;
        new
    };
    deliver(it, 20..30, &[&new]).await?;
    new.shutdown().await;
    Ok(Support::Works)
}

/// Sends the `numbers`, and waits until each has reached one of the `consumers`.
async fn deliver(it: &Fixture, numbers: Range<u32>, consumers: &[&Consumer]) -> Result<()> {
    it.send(numbers.clone()).await?;
    receive(numbers, consumers).await
}

async fn receive(numbers: Range<u32>, consumers: &[&Consumer]) -> Result<()> {
    let mut missing = BTreeSet::from_iter(numbers.map(|number| number.to_string()));
    while !missing.is_empty() {
        let any = select_all(consumers.iter().map(|consumer| Box::pin(consumer.process())));
        let (processed, ..) = within("message", any).await.with_context(|| format!("missing {missing:?}"))?;
        missing.remove(&processed?);
    }
    Ok(())
}

enum Consumer {
    Group(GroupConsumer),
    Pull(PullConsumer),
    Pop(PopConsumer),
}

impl Consumer {
    async fn start(it: &Fixture, kind: Kind) -> Result<Self> {
        let consumer = match kind {
            Kind::Group => Self::Group(it.member()?.build()?),
            Kind::Pull => {
                let consumer = it.application()?.pull_consumer(&*it.name, &*it.name);
                Self::Pull(consumer.start(QueuePosition::Earliest).build()?)
            }
            Kind::Pop => Self::Pop(popping(it)?.build()?),
        };
        let started = async {
            match &consumer {
                Self::Group(consumer) => consumer.start().await,
                Self::Pull(consumer) => consumer.start().await,
                Self::Pop(consumer) => consumer.start().await,
            }
        };
        within("start", started).await??;
        Ok(consumer)
    }

    /// Receives and acks a message, and returns its body. Cancel safe, because no ack is awaited.
    async fn process(&self) -> Result<String> {
        let text;
        match self {
            Self::Group(consumer) => {
                let delivery = consumer.receive().await?;
                text = body(&delivery);
                delivery.ack();
            }
            Self::Pull(consumer) => {
                let delivery = consumer.receive().await?;
                text = body(&delivery);
                delivery.ack();
            }
            Self::Pop(consumer) => {
                let delivery = consumer.receive().await?;
                text = body(&delivery);
                delivery.ack_in_background();
            }
        }
        Ok(text)
    }

    async fn shutdown(self) {
        match self {
            Self::Group(consumer) => drop(consumer.shutdown(BUDGET).await),
            Self::Pull(consumer) => drop(consumer.shutdown(BUDGET).await),
            Self::Pop(consumer) => drop(consumer.shutdown(BUDGET).await),
        }
    }
}
