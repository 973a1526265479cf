//! The three consumers, each with an application that fails.

use std::{
    future::{Ready, ready},
    num::NonZeroUsize,
    time::Duration,
};

use anyhow::{Result, bail};
use rocketmq_client::{
    GroupConsumerBuilder, PopConsumerBuilder, QueuePosition, ReceiveError, ReceivedMessage, StartPosition,
};
use tokio::sync::watch;

use crate::{
    Support,
    fixture::{BUDGET, Fixture, body, permanent_refusal, within},
};

/// A pull consumer has no retries: a message without an ack comes again after a restart.
pub(crate) async fn pull(it: &Fixture) -> Result<Support> {
    it.create().await?;
    it.send(BODIES).await?;
    it.warnings.expect(&["queue_released_unfinished", "offset_blocked_by_dropped_message"]);
    for expected in [&BODIES[..], &BODIES[2..]] {
        let consumer =
            it.application()?.pull_consumer(&*it.name, &*it.name).start(QueuePosition::Earliest).build()?;
        for expected in expected {
            let message = within(expected, consumer.receive()).await??;
            assert_eq!(body(&message), *expected);
            if *expected != "poison" {
                message.ack();
            }
        }
        assert_eq!(consumer.shutdown(BUDGET).await.uncommitted, 0);
        it.wait_for_commit(2).await?;
    }
    Ok(Support::Works)
}

pub(crate) async fn group(it: &Fixture) -> Result<Support> {
    let mut calls = run_member(it, it.member()?).await?;
    calls.sort();
    assert_eq!(calls, sorted_calls());
    Ok(Support::Works)
}

pub(crate) async fn ordered_group(it: &Fixture) -> Result<Support> {
    assert_eq!(run_member(it, it.member()?.ordered().retry_delay(RETRY_DELAY)).await?, CALLS);
    Ok(Support::Works)
}

pub(crate) async fn pop(it: &Fixture) -> Result<Support> {
    it.create().await?;
    if let Some(refused) = refuse_pop(it, popping(it)?, [5, 0, 0]).await? {
        return Ok(refused);
    }
    let mut calls = run_pop(it, popping(it)?).await?;
    calls.sort();
    assert_eq!(calls, sorted_calls());
    Ok(Support::Works)
}

pub(crate) async fn ordered_pop(it: &Fixture) -> Result<Support> {
    it.create().await?;
    if let Some(refused) = refuse_pop(it, popping(it)?.ordered(), [5, 1, 1]).await? {
        return Ok(refused);
    }
    assert_eq!(run_pop(it, popping(it)?.ordered()).await?, CALLS);
    Ok(Support::Works)
}

/// A POP consumer continues at the committed offset, and not after what a member had in its buffer.
pub(crate) async fn pop_after_group(it: &Fixture) -> Result<Support> {
    it.create().await?;
    if it.is_behind_proxy() || it.is_before([5, 0, 0]) {
        return Ok(Support::NotApplicable);
    }
    it.send(BODIES).await?;
    it.read(BODIES.len()).await?;
    let member = it.member()?.build()?;
    within("message of the member", member.receive()).await??.ack();
    member.shutdown(BUDGET).await;
    it.wait_for_commit(1).await?;
    let (consumer, mut bodies) = (popping(it)?.build()?, Vec::new());
    while bodies.len() < BODIES.len() - 1 {
        let delivery = within("message that the member has left", consumer.receive()).await??;
        bodies.push(body(&delivery));
        delivery.ack().await?;
    }
    bodies.sort();
    assert_eq!(bodies, ["flaky", "last", "poison"]);
    Ok(Support::Works)
}

/// A POP consumer of the group that begins at the first message. Without a return, a message would stay
/// invisible for longer than any wait.
pub(crate) fn popping(it: &Fixture) -> Result<PopConsumerBuilder> {
    let consumer = it.application()?.pop_consumer(&*it.name, &*it.name).start(StartPosition::Earliest);
    Ok(consumer.invisible_time(Duration::from_secs(300)).poll_time(Duration::from_secs(2)))
}

/// Checks the error of `consumer` behind a proxy and before the release `since`. Returns `None` at other
/// targets.
pub(crate) async fn refuse_pop(
    it: &Fixture,
    consumer: PopConsumerBuilder,
    since: [u32; 3],
) -> Result<Option<Support>> {
    let needed = since.map(|number| number.to_string()).join(".");
    let reason: &[&str] = if it.is_behind_proxy() {
        &["POP", "proxy"]
    } else if it.is_before(since) {
        &["POP", &needed, &it.target.version]
    } else {
        return Ok(None);
    };
    it.warnings.expect(&["broker_not_delivering"]);
    Ok(Some(Support::Refused(permanent_refusal(consumer.build()?.receive(), reason).await?)))
}

async fn run_member(it: &Fixture, member: GroupConsumerBuilder) -> Result<Vec<String>> {
    it.create().await?;
    let (member, handler) = (member.max_attempts(3).build()?, Handler::default());
    handler.watch(it, member.run(CONCURRENCY, |message| handler.handle(&message))).await?;
    it.wait_for_commit(4).await?;
    let report = member.shutdown(BUDGET).await;
    assert_eq!((report.dead_letters, report.uncommitted, report.left), (1, 0, true), "{report:?}");
    Ok(handler.calls.borrow().clone())
}

async fn run_pop(it: &Fixture, consumer: PopConsumerBuilder) -> Result<Vec<String>> {
    let (consumer, handler) =
        (consumer.max_attempts(3).retry_delays([RETRY_DELAY]).build()?, Handler::default());
    handler.watch(it, consumer.run(CONCURRENCY, |message| handler.handle(&message))).await?;
    let report = consumer.shutdown(BUDGET).await;
    assert_eq!((report.dead_letters, report.processed.unconfirmed), (1, 0), "{report:?}");
    Ok(handler.calls.borrow().clone())
}

/// An application that fails `flaky` once and `poison` always.
#[derive(Default)]
struct Handler {
    calls: watch::Sender<Vec<String>>,
}

impl Handler {
    fn handle(&self, message: &ReceivedMessage) -> Ready<Result<(), &'static str>> {
        let call = format!("{} {}", body(message), message.attempt());
        let fails = call == "flaky 1" || call.starts_with("poison");
        self.calls.send_modify(|calls| calls.push(call));
        ready(if fails { Err("the application fails") } else { Ok(()) })
    }

    /// Sends the messages, and drives `run` until all calls were made and `poison` is a dead letter.
    async fn watch<T>(&self, it: &Fixture, run: impl Future<Output = Result<T, ReceiveError>>) -> Result<()> {
        it.warnings.expect(&["handler_failed", "message_dead_lettered"]);
        let sent = it.send(BODIES).await?;
        let finished = async {
            let mut calls = self.calls.subscribe();
            if within("last call", calls.wait_for(|calls| calls.len() >= CALLS.len())).await.is_err() {
                bail!("the only calls were {:?}", *self.calls.borrow());
            }
            let topic = open_dead_letters(it).await?;
            let letter = within("dead letter", it.reader(&topic)?.receive()).await??;
            assert_eq!((letter.message_id(), &*body(&letter)), (&*sent[2], "poison"));
            Ok(())
        };
        tokio::select! {
            ended = run => bail!("the consumer has ended: {:?}", ended.err()),
            finished = finished => finished,
        }
    }
}

/// Waits for the topic of the group's dead letters, and returns its name. Brokers before 4.9.2 create it
/// write-only, so it is opened there.
pub(crate) async fn open_dead_letters(it: &Fixture) -> Result<String> {
    let is_write_only = it.is_before([4, 9, 2]);
    it.harness(move |cluster, group| {
        let topic = format!("%DLQ%{group}");
        cluster.wait_for_route(&topic, |_| true)?;
        if is_write_only {
            cluster.create_topic(&topic, 1)?;
        }
        Ok(topic)
    })
    .await
}

fn sorted_calls() -> [&'static str; 7] {
    let mut calls = CALLS;
    calls.sort_unstable();
    calls
}

const BODIES: [&str; 4] = ["first", "flaky", "poison", "last"];
/// The body and the attempt of each call of an ordered consumer's handler.
const CALLS: [&str; 7] = ["first 1", "flaky 1", "flaky 2", "poison 1", "poison 2", "poison 3", "last 1"];
const CONCURRENCY: NonZeroUsize = NonZeroUsize::new(4).expect("not zero");
const RETRY_DELAY: Duration = Duration::from_secs(1);
