//! Each kind of send.

use std::{
    collections::BTreeSet,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use rocketmq_client::{AutoBatch, CompressionFormat, Delay, SendOptions, SendStatus, TransactionState};
use rocketmq_transport::{Certainty, HeaderEncoding};

use crate::{
    Support,
    fixture::{BUDGET, Fixture, body, ids, refusal, within},
};

pub(crate) async fn plain(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let message =
        it.message("äpfel").with_tag("fruit").with_keys(["k1", "k2"]).with_property("colour", "红")?;
    let mut receipts = Vec::new();
    for encoding in [HeaderEncoding::Json, HeaderEncoding::Binary] {
        let client = it.access.client()?.header_encoding(encoding).build()?;
        receipts.push(client.producer(&it.name).timeout(BUDGET).build()?.send(message.clone()).await?);
    }
    for (read, receipt) in it.read(2).await?.iter().zip(receipts) {
        assert_eq!(receipt.status(), SendStatus::Stored);
        assert_eq!((read.message_id(), read.queue_offset()), (receipt.message_id(), receipt.queue_offset()));
        assert_eq!(
            (read.body(), read.tag(), read.property("colour")),
            (message.body(), Some("fruit"), Some("红"))
        );
        assert_eq!(Vec::from_iter(read.keys()), ["k1", "k2"]);
    }
    Ok(Support::Works)
}

pub(crate) async fn batch(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let messages = ["a", "b", "c"].map(|name| it.message(name).with_tag(name));
    let receipt = it.producer()?.build()?.send_batch(&messages, SendOptions::default()).await?;
    let read = it.read(3).await?;
    assert_eq!(ids(&read), Vec::from_iter(receipt.message_ids()));
    for (read, sent) in read.iter().zip(&messages) {
        assert_eq!((read.body(), read.tag()), (sent.body(), sent.tag()));
    }
    Ok(Support::Works)
}

pub(crate) async fn auto_batch(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let producer = it.producer()?.auto_batch(AutoBatch::default()).build()?;
    // Messages without keys are batched only after the broker has stored a single one.
    let mut receipts = vec![producer.send(it.message(0)).await?];
    receipts.extend(try_join_all((1..50).map(|number| producer.send(it.message(number)))).await?);
    let read = it.read(50).await?;
    for (number, receipt) in receipts.iter().enumerate() {
        let read = &read[usize::try_from(receipt.queue_offset())?];
        assert_eq!((read.message_id(), body(read)), (receipt.message_id(), number.to_string()));
    }
    let requests = BTreeSet::from_iter(receipts.iter().map(|it| format!("{:?}", it.attempts()[0].opaque())));
    ensure!(requests.len() < receipts.len(), "no request was shared");
    Ok(Support::Works)
}

pub(crate) async fn submit(it: &Fixture) -> Result<Support> {
    it.create_typed("FIFO", 2).await?;
    let (producer, keys, mut pending) = (it.producer()?.build()?, ["a", "b", "c"], Vec::new());
    for number in 0..60 {
        pending.push(producer.submit(it.message(number).with_sharding_key(keys[number % 3])?).await?);
    }
    try_join_all(pending).await?;
    let numbers = it.read(60).await?.iter().map(|it| body(it).parse()).collect::<Result<Vec<usize>, _>>()?;
    for key in 0..3 {
        assert!(
            numbers.iter().copied().filter(|number| number % 3 == key).eq((key..60).step_by(3)),
            "{numbers:?}"
        );
    }
    Ok(Support::Works)
}

pub(crate) async fn oneway(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let producer = it.producer()?.build()?;
    let receipt = producer.send_oneway(it.message("unconfirmed")).await?;
    assert_eq!(ids(&it.read(1).await?), [receipt.message_id()]);
    Ok(Support::Works)
}

pub(crate) async fn sharding_key(it: &Fixture) -> Result<Support> {
    it.create_typed("NORMAL", 4).await?;
    let producer = it.producer()?.build()?;
    for key in ["0", "1", "2", "3", "3", "2", "1", "0"] {
        producer.send(it.message(key).with_sharding_key(key)?).await?;
    }
    // Java's hash of a digit is 48 more than the digit.
    for read in it.read(8).await? {
        assert_eq!(read.queue().id().to_string(), body(&read));
    }
    Ok(Support::Works)
}

pub(crate) async fn compression(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let (client, text) = (it.client()?, "apples ".repeat(2_000));
    it.warnings.expect(&["compression_unsupported"]);
    let warnings = || it.log.with_event("compression_unsupported");
    let (is_old, mut counts) = (it.is_before([4, 9, 4]), Vec::new());
    for format in [CompressionFormat::Zlib, CompressionFormat::Lz4, CompressionFormat::Zstd] {
        client
            .producer(&it.name)
            .timeout(BUDGET)
            .compression(format)
            .build()?
            .send(it.message(&text))
            .await?;
        counts.push(warnings().len());
    }
    assert_eq!(counts, if is_old { [0, 1, 1] } else { [0; 3] });
    assert!(it.read(3).await?.iter().all(|read| body(read) == text));
    // The Java consumer of the broker's version shows whether the warning is right. It does not sign.
    if it.access.account.is_none() {
        let java = it.harness(|cluster, topic| cluster.dump(topic)).await?;
        assert_eq!(java.len(), if is_old { 1 } else { 3 }, "{java:?}");
        assert!(java.iter().all(|read| read.body_len == text.len() && read.store_size < 1_000), "{java:?}");
    }
    Ok(warnings().first().map_or(Support::Works, |line| Support::Warns(line.fields["reason"].clone())))
}

pub(crate) async fn delay_level(it: &Fixture) -> Result<Support> {
    it.create_typed("DELAY", 1).await?;
    delayed(it, Delay::Level(2)).await
}

pub(crate) async fn delay_by_time(it: &Fixture) -> Result<Support> {
    it.create_typed("DELAY", 1).await?;
    // The timer rounds down to seconds.
    let delay = Delay::After(Duration::from_secs(4));
    if it.is_behind_proxy() && it.is_before([5, 3, 0]) {
        return delay_at_old_proxy(it, delay).await;
    }
    if !it.is_before([5, 0, 0]) {
        return delayed(it, delay).await;
    }
    it.warnings.expect(&["request_failed"]);
    let (producer, reason) = (it.producer()?.build()?, ["5.0.0", "delay level"]);
    let error = refusal(producer.send(it.message("later").with_delay(delay)), &reason).await?;
    assert_eq!(error.certainty(), Certainty::NotSent);
    for options in ["", "--oneway"] {
        it.rmq_refusal(&format!("produce -t NAME --body later --delay 10s {options}"), &reason).await?;
    }
    assert_eq!(producer.send(it.message("first")).await?.queue_offset(), 0, "a refused message is stored");
    Ok(Support::Refused(error.to_string()))
}

/// The proxy takes a message with a relative `delay` for a normal one. It accepts a point in time.
async fn delay_at_old_proxy(it: &Fixture, delay: Delay) -> Result<Support> {
    it.warnings.expect(&["request_failed"]);
    let producer = it.producer()?.build()?;
    let reason = ["the expected type is DELAY, but actual type is NORMAL"];
    let error = refusal(producer.send(it.message("later").with_delay(delay)), &reason).await?;
    assert_eq!(error.certainty(), Certainty::Refused);
    delayed(it, Delay::Until(SystemTime::now() + Duration::from_secs(10))).await?;
    Ok(Support::Refused(error.to_string()))
}

/// Sends a message that must enter its queue 3 s later at the earliest.
async fn delayed(it: &Fixture, delay: Delay) -> Result<Support> {
    let receipt = it.producer()?.build()?.send(it.message("later").with_delay(delay)).await?;
    let read = it.read(1).await?.remove(0);
    assert_eq!(read.message_id(), receipt.message_id());
    let waited = read.stored_at().duration_since(read.born_at())?;
    ensure!(waited >= Duration::from_secs(3), "it was delivered after {waited:?}");
    Ok(Support::Works)
}

pub(crate) async fn recall(it: &Fixture) -> Result<Support> {
    it.create_typed("DELAY", 1).await?;
    let producer = it.producer()?.build()?;
    if it.is_before([5, 3, 2]) {
        let error = refusal(producer.recall(RECALL_HANDLE), &["5.3.2", &it.target.version]).await?;
        assert_eq!(error.certainty(), Certainty::NotSent);
        return Ok(Support::Refused(error.to_string()));
    }
    let due = SystemTime::now() + Duration::from_secs(15);
    let message = |due| it.message("later").with_delay(Delay::Until(due));
    let recalled = producer.send(message(due)).await?;
    producer.recall(recalled.recall_handle().context("the receipt has no handle")?).await?;
    let kept = producer.send(message(due + Duration::from_secs(2))).await?;
    assert_eq!(ids(&it.read(1).await?), [kept.message_id()]);
    Ok(Support::Works)
}

pub(crate) async fn transaction(it: &Fixture) -> Result<Support> {
    it.create_typed("TRANSACTION", 1).await?;
    let producer = it.producer()?.topics([&*it.name]).transaction_checker(|message| async move {
        match &*body(&message) {
            "committed by a check" => TransactionState::Commit,
            "rolled back by a check" => TransactionState::Rollback,
            _ => TransactionState::Unknown,
        }
    });
    let producer = producer.build()?;
    producer.start().await?;
    let begin = |body| producer.begin_transaction(it.message(body), SendOptions::default());
    begin("rolled back").await?.rollback().await?;
    drop(begin("rolled back by a check").await?);
    begin("committed").await?.commit().await?;
    drop(begin("committed by a check").await?);
    // A broker may ask about a transaction again, and then delivers it twice.
    let (reader, mut delivered) = (it.reader(&it.name)?, BTreeSet::new());
    while delivered.len() < 2 {
        let pulled = within(&format!("message after {delivered:?}"), reader.receive()).await??;
        delivered.insert(body(&pulled));
        pulled.ack();
    }
    assert_eq!(Vec::from_iter(delivered), ["committed", "committed by a check"]);
    Ok(Support::Works)
}

pub(crate) async fn request(it: &Fixture) -> Result<Support> {
    it.create().await?;
    let requester = it.producer()?.build()?;
    let request = requester.request(it.message("apples"), SendOptions::default());
    if it.is_behind_proxy() {
        it.warnings.expect(&["request_failed"]);
        let error = refusal(request, &["proxy"]).await?;
        assert_eq!(error.certainty(), Certainty::NotSent);
        return Ok(Support::Refused(error.to_string()));
    }
    let replying = async {
        let request = it.read(1).await?.remove(0);
        anyhow::Ok(it.producer()?.build()?.reply(&request, format!("{}: 12 cents", body(&request))).await?)
    };
    let (reply, _) = tokio::try_join!(async { Ok(request.await?) }, replying)?;
    assert_eq!(body(&reply), "apples: 12 cents");
    Ok(Support::Works)
}

/// The handle `v1 recall broker-a 1 0A` in Base64, for brokers that issue none.
const RECALL_HANDLE: &str = "djEgcmVjYWxsIGJyb2tlci1hIDEgMEE=";
