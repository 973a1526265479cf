//! Retry topics that two groups share, and the commands of `rmq` that read one. With authorization, 5.5.1
//! lets only the topic's own group do so.

use std::time::Duration;

use anyhow::{Result, ensure};
use rocketmq_client::{Message, MessageFilter};
use serde_json::json;

use crate::{
    Support,
    commands::column,
    consumers::popping,
    fixture::{BUDGET, Fixture, body, eventually, within},
};

/// Reading must leave the retry to the POP consumer, also if the broker keeps its POP state in RocksDB.
pub(crate) async fn read(it: &Fixture) -> Result<Support> {
    let Some(id) = leave_pop_retry(it).await? else { return Ok(Support::NotApplicable) };
    let offsets = async |group| it.json(&format!("offsets -t %RETRY%NAME_NAME -g {group}")).await;
    let before = offsets("NAME").await?;
    assert_eq!(column(&it.json("message read -t %RETRY%NAME_NAME").await?, "msg_id"), json!([id]));
    assert_eq!(offsets("NAME").await?, before);
    assert_eq!(column(&offsets("NAME_NAME").await?, "committed"), json!([null]));
    let consumer = popping(it)?.build()?;
    // With RocksDB, a new consumer rewinds to the committed offset, and receives the original message again.
    let mut delivery = within("message", consumer.receive()).await??;
    while delivery.attempt() == 1 {
        delivery.ack().await?;
        delivery = within("retry", consumer.receive()).await??;
    }
    assert_eq!(delivery.message_id(), id);
    delivery.ack().await?;
    Ok(Support::Works)
}

pub(crate) async fn recover(it: &Fixture) -> Result<Support> {
    let Some(id) = leave_pop_retry(it).await? else { return Ok(Support::NotApplicable) };
    let member = it.member()?.build()?;
    within("start of the member", member.start()).await??;
    eventually(async || {
        let lines = it.json("group recover -g NAME --yes").await?;
        ensure!(lines.last().is_some_and(|line| line["outcome"] == "done"), "nothing was moved: {lines:?}");
        Ok(())
    })
    .await?;
    // POP leaves the committed offset behind, so the member may receive the original message first.
    let mut delivery = within("message", member.receive()).await??;
    while delivery.queue().topic() == it.name {
        delivery.ack();
        delivery = within("recovered message", member.receive()).await??;
    }
    assert_eq!((delivery.message_id(), delivery.topic()), (&*id, &*it.name));
    delivery.ack();
    assert_eq!(column(&it.json("message read -t %RETRY%NAME").await?, "msg_id"), json!([id]));
    Ok(Support::Works)
}

/// The POP group `a` on the topic `a` and the members of `a_a` tell their retries apart by the properties
/// that the broker adds.
pub(crate) async fn shared(it: &Fixture) -> Result<Support> {
    if it.is_behind_proxy() || it.is_before([5, 0, 0]) {
        return Ok(Support::NotApplicable);
    }
    it.create().await?;
    let (namesake, refunds) = it
        .harness(|cluster, name| {
            let (namesake, refunds) = (format!("{name}_{name}"), format!("{name}-refunds"));
            cluster.create_group(&namesake)?;
            cluster.create_topic(&format!("%RETRY%{namesake}"), 1)?;
            cluster.create_topic(&refunds, 1)?;
            Ok((namesake, refunds))
        })
        .await?;
    let (client, popper, delay) = (it.client()?, popping(it)?.build()?, Duration::from_secs(1));
    let member = client.group_consumer(namesake).subscribe(&*refunds, MessageFilter::All).build()?;
    let producer = client.producer(&it.name).timeout(BUDGET).build()?;
    // Each retry but the first is stored behind one of the other group.
    for _ in 0..2 {
        producer.send(Message::new(&*refunds, "refund")).await?;
        for attempt in [1, 2] {
            let refund = within("refund", member.receive()).await??;
            assert_eq!((&*body(&refund), refund.attempt()), ("refund", attempt));
            if attempt == 1 { refund.retry_after(delay).await? } else { refund.ack() }
        }
        it.send(["order"]).await?;
        for attempt in [1, 2] {
            let order = within("order", popper.receive()).await??;
            assert_eq!((&*body(&order), order.attempt()), ("order", attempt));
            if attempt == 1 { order.retry_after(delay).await } else { order.ack().await }?;
        }
    }
    Ok(Support::Works)
}

/// Leaves one message in POP's retry topic, and returns its id. `None` if the target has no POP.
async fn leave_pop_retry(it: &Fixture) -> Result<Option<String>> {
    if it.is_behind_proxy() || it.is_before([5, 0, 0]) {
        return Ok(None);
    }
    it.create().await?;
    let id = it.send(["flaky"]).await?.remove(0);
    let consumer = popping(it)?.build()?;
    let delivery = within("message", consumer.receive()).await??;
    consumer.pause_all();
    // The delay outlasts the consumer's last poll, which would otherwise take the retry.
    delivery.retry_after(Duration::from_secs(5)).await?;
    consumer.shutdown(BUDGET).await;
    eventually(async || {
        let lines = it.json("offsets -t %RETRY%NAME_NAME").await?;
        ensure!(column(&lines, "offset") == json!([1]), "the retry is not stored yet: {lines:?}");
        Ok(())
    })
    .await?;
    Ok(Some(id))
}
