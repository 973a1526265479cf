//! Receiving messages by POP, and acking them.

use super::*;
use crate::{
    message::properties::POP_CK,
    protocol::{
        consume::{
            ack::AckMessage,
            batch_ack::BatchAck,
            invisible_time::{ChangeInvisibleTime, ChangedTime},
            pop::{PopRequest, PopResponse, PoppedMessage, StartPosition},
            receipt_handle::ReceiptHandle,
            send_back::SendBack,
        },
        operation::DecodeHeader,
    },
};

/// Longer than any test runs.
pub(super) const LONG_MS: i64 = 600_000;

/// A request for the messages of all queues that hides them for the whole test, and is not held.
pub(super) fn pop(group: &'static str) -> PopRequest<'static> {
    PopRequest {
        group: group.into(),
        topic: "t".into(),
        queue_id: PopRequest::ALL_QUEUES,
        max_messages: 32,
        invisible_ms: LONG_MS,
        poll_ms: 0,
        born_ms: 0,
        start: StartPosition::Earliest,
        expression: "*".into(),
        expression_type: "TAG".into(),
        order: false,
        attempt_id: "".into(),
        broker: "broker-0".into(),
    }
}

/// Like [`pop`], but held until a message arrives.
fn held(group: &'static str) -> PopRequest<'static> {
    PopRequest { poll_ms: LONG_MS, ..pop(group) }
}

/// The messages of a response with their handles, in the order of their bodies.
pub(super) fn messages(response: &Command) -> Vec<(StoredRecord, ReceiptHandle)> {
    if response.code() == code::POLLING_TIMEOUT {
        return Vec::new();
    }
    assert_eq!(response.code(), Code::SUCCESS, "{:?}", response.remark());
    let popped = PopResponse::decode(response).unwrap();
    let records: Vec<_> = StoredRecord::decode_all(popped.body.clone()).map(Result::unwrap).collect();
    let handles = popped.receipt_handles(
        &"broker-0".into(),
        records.iter().map(|record| PoppedMessage {
            topic: &record.topic,
            queue_id: record.queue_id,
            queue_offset: record.queue_offset,
            handle: record.property(POP_CK),
        }),
    );
    let handles: Vec<_> = handles.into_iter().map(Result::unwrap).collect();
    let mut messages: Vec<_> = records.into_iter().zip(handles).collect();
    messages.sort_by(|(a, _), (b, _)| a.body.cmp(&b.body));
    messages
}

pub(super) async fn receive(
    client: &mut TestClient,
    request: &PopRequest<'_>,
) -> Vec<(StoredRecord, ReceiptHandle)> {
    messages(&client.call(code::POP_MESSAGE, request, "").await)
}

/// The bodies of the messages that a request returns.
pub(super) async fn bodies(client: &mut TestClient, request: &PopRequest<'_>) -> Vec<Bytes> {
    receive(client, request).await.into_iter().map(|(record, _)| record.body).collect()
}

pub(super) async fn ack(client: &mut TestClient, group: &str, handle: &ReceiptHandle) -> Command {
    client.call(code::ACK_MESSAGE, &AckMessage::new(group, "t", handle), "").await
}

/// Changes a message's invisible time. Returns its new handle.
pub(super) async fn hide(
    client: &mut TestClient,
    handle: &ReceiptHandle,
    invisible_ms: i64,
) -> ReceiptHandle {
    let change =
        ChangeInvisibleTime { message: AckMessage::new("g", "t", handle), invisible_ms, suspend: false };
    let response = client.call(code::CHANGE_MESSAGE_INVISIBLETIME, &change, "").await;
    ChangedTime::decode(&response).unwrap().new_handle(handle)
}

async fn send_each(client: &mut TestClient, bodies: &[&'static str]) {
    for (queue_id, body) in (0..).zip(bodies) {
        let message = SendRequest { queue_id: queue_id % 4, ..message("t") };
        assert_eq!(client.send(&message, body).await.code(), Code::SUCCESS);
    }
}

#[tokio::test]
async fn a_group_receives_each_message_once_and_its_acks_commit_offsets() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    send_each(&mut client, &["a", "b", "c", "d", "e"]).await;
    let received = receive(&mut client, &pop("g")).await;
    assert_eq!(received.len(), 5);
    assert!(received.iter().all(|(record, _)| record.topic == "t" && record.reconsume_times == 0));
    assert!(receive(&mut client, &pop("g")).await.is_empty());
    // `a` and `e` are in queue 0.
    assert_eq!(committed(&mut client, 0, Uncommitted::NotFound).await, Ok("0".into()));
    assert_eq!(ack(&mut client, "g", &received[0].1).await.code(), Code::SUCCESS);
    assert_eq!(committed(&mut client, 0, Uncommitted::NotFound).await, Ok("1".into()));
    let mut batch = BatchAck::new("broker-0");
    for (_, handle) in &received[1..] {
        batch.add("g", "t", handle).unwrap();
    }
    assert_eq!(client.call(code::BATCH_ACK_MESSAGE, &batch, batch.to_json()).await.code(), Code::SUCCESS);
    assert_eq!(committed(&mut client, 0, Uncommitted::NotFound).await, Ok("2".into()));
    let none = BatchAck::new("broker-0").to_json();
    assert_eq!(client.call(code::BATCH_ACK_MESSAGE, &(), none).await.code(), code::NO_MESSAGE);
}

#[tokio::test]
async fn a_message_that_is_never_acked_comes_again_until_it_is_sent_back_as_a_dead_letter() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    broker.create_topic("%DLQ%g", 1).unwrap();
    send_each(&mut client, &["a"]).await;
    let mut log_offset = 0;
    for earlier_attempts in 0..20 {
        let received = receive(&mut client, &PopRequest { invisible_ms: 1, ..held("g") }).await;
        let [(record, handle)] = &received[..] else { panic!("one message: {received:?}") };
        assert_eq!((record.reconsume_times, &*record.topic), (earlier_attempts, "t"));
        assert_eq!(
            &*AckMessage::new("g", "t", handle).topic,
            if earlier_attempts == 0 { "t" } else { "%RETRY%g_t" }
        );
        log_offset = record.log_offset;
    }
    let dead = SendBack {
        max_retries: None,
        group: "g".into(),
        log_offset,
        delay_level: SendBack::DEAD_LETTER,
        message_id: "".into(),
        topic: "t".into(),
        broker: "broker-0".into(),
    };
    assert_eq!(client.call(code::CONSUMER_SEND_MSG_BACK, &dead, "").await.code(), Code::SUCCESS);
    let unknown = SendBack { log_offset: 1, ..dead };
    assert_eq!(client.call(code::CONSUMER_SEND_MSG_BACK, &unknown, "").await.code(), Code::SYSTEM_ERROR);
    let dead = PopRequest { topic: "%DLQ%g".into(), ..held("reader-of-dead-letters") };
    assert_eq!(bodies(&mut client, &dead).await, ["a"]);
    assert_eq!(broker.stored("%DLQ%g")[0].properties["KEYS"], "k1 k2");
}

#[tokio::test]
async fn a_message_comes_again_when_its_changed_time_ends_unless_it_was_acked() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    send_each(&mut client, &["a", "b"]).await;
    let received = receive(&mut client, &pop("g")).await;
    let [acked, returned] = [&received[0].1, &received[1].1];
    let new = hide(&mut client, acked, LONG_MS).await;
    assert_ne!(new, *acked);
    ack(&mut client, "g", &new).await;
    hide(&mut client, acked, 0).await;
    hide(&mut client, returned, 0).await;
    let again = receive(&mut client, &held("g")).await;
    let [(record, handle)] = &again[..] else { panic!("one message: {again:?}") };
    assert_eq!((&*record.body, record.reconsume_times), (&b"b"[..], 1));
    assert_eq!(ack(&mut client, "g", handle).await.code(), Code::SUCCESS);
}

#[tokio::test]
async fn a_held_request_returns_the_first_message_that_passes_its_filter() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    let wanted = PopRequest { expression: "wanted || other".into(), ..held("g") };
    // In one write, so that the request is held before the messages arrive.
    let requests: [(Code, &dyn Header); 3] = [
        (code::POP_MESSAGE, &wanted),
        (code::SEND_MESSAGE_V2, &tagged("unwanted")),
        (code::SEND_MESSAGE_V2, &tagged("wanted")),
    ];
    client.send_all(requests).await;
    let mut responses = [client.read().await, client.read().await, client.read().await];
    responses.sort_by_key(Command::opaque);
    let received = messages(&responses[0]);
    assert_eq!(received.len(), 1);
    assert_eq!(received[0].0.property("TAGS"), Some("wanted"));
}

#[tokio::test]
async fn a_held_request_without_a_message_ends_at_its_time_and_at_the_close_of_the_broker() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    let short = client.call(code::POP_MESSAGE, &PopRequest { poll_ms: 1, ..pop("g") }, "").await;
    assert_eq!(short.code(), code::POLLING_TIMEOUT);
    client
        .send_all([(code::POP_MESSAGE, &held("g") as &dyn Header), (code::GET_MIN_OFFSET, &pop("g"))])
        .await;
    assert_eq!(client.read().await.opaque(), Opaque(1), "the first request is held");
    let closed = tokio::spawn(broker.close());
    assert_eq!(client.read().await.code(), code::POLLING_TIMEOUT);
    closed.await.unwrap();
}

#[tokio::test]
async fn the_consumers_of_a_group_share_its_messages_and_each_group_receives_all() {
    let (broker, _, mut one) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    let mut two = TestClient::connect(broker.brokers().next().unwrap().1).await;
    send_each(&mut one, &["a", "b", "c", "d"]).await;
    let half = PopRequest { max_messages: 2, ..pop("g") };
    let (first, second) = tokio::join!(bodies(&mut one, &half), bodies(&mut two, &half));
    assert_eq!((first.len(), second.len()), (2, 2));
    let mut both = [first, second].concat();
    both.sort();
    assert_eq!(both, ["a", "b", "c", "d"]);
    assert_eq!(bodies(&mut two, &pop("h")).await, ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn a_new_group_starts_at_the_first_message_of_a_new_topic_and_reads_the_queue_it_names() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    send_each(&mut client, &["a", "b"]).await;
    let last = PopRequest { start: StartPosition::Latest, ..pop("g") };
    assert_eq!(bodies(&mut client, &last).await, ["a", "b"]);
    send_each(&mut client, &["c", "d"]).await;
    assert_eq!(bodies(&mut client, &PopRequest { queue_id: 1, ..last.clone() }).await, ["d"]);
    assert_eq!(bodies(&mut client, &last).await, ["c"]);
}

#[tokio::test]
async fn a_made_up_handle_is_refused_or_acks_nothing() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    send_each(&mut client, &["a"]).await;
    let received = receive(&mut client, &pop("g")).await;
    let handle = &received[0].1;
    let good = AckMessage::new("g", "t", handle);
    for (bad, code, reason) in [
        (AckMessage { handle: "x".into(), ..good.clone() }, 1, "a receipt handle"),
        (AckMessage { topic: "u".into(), ..good.clone() }, 17, "topic[u] not exist"),
        (AckMessage { queue_id: 4, ..good.clone() }, 13, "no queue 4"),
        (AckMessage { queue_id: u32::MAX, ..good.clone() }, 13, "no queue"),
        (AckMessage { queue_offset: 1, ..good.clone() }, 208, "ends at 1"),
        (AckMessage { queue_offset: -1, ..good.clone() }, 208, "ends at 1"),
    ] {
        let response = client.call(code::ACK_MESSAGE, &bad, "").await;
        let remark = response.remark().unwrap_or_default().into_owned();
        assert_eq!(response.code(), Code(code), "{bad:?}: {remark}");
        assert!(remark.contains(reason), "{bad:?}: {remark}");
    }
    let other_delivery = ReceiptHandle { pop_time: 1, ..handle.clone() };
    assert_eq!(ack(&mut client, "g", &other_delivery).await.code(), Code::SUCCESS);
    assert_eq!(committed(&mut client, 0, Uncommitted::NotFound).await, Ok("0".into()));
}

#[tokio::test]
async fn an_impossible_request_is_refused_with_the_reason() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    for (bad, code, reason) in [
        (PopRequest { topic: "u".into(), ..pop("g") }, 17, "topic[u] not exist"),
        (PopRequest { queue_id: 4, ..pop("g") }, 29, "queueId[4]"),
        (PopRequest { queue_id: -2, ..pop("g") }, 29, "queueId[-2]"),
        (PopRequest { max_messages: 33, ..pop("g") }, 29, "maxMsgNums is 33"),
        (PopRequest { max_messages: -1, ..pop("g") }, 29, "maxMsgNums is -1"),
        (PopRequest { expression_type: "SQL92".into(), ..pop("g") }, 1, "SQL92"),
        (PopRequest { group: "a b".into(), ..pop("g") }, 29, "not a valid retry"),
    ] {
        let response = client.call(code::POP_MESSAGE, &bad, "").await;
        let remark = response.remark().unwrap_or_default().into_owned();
        assert_eq!(response.code(), Code(code), "{bad:?}: {remark}");
        assert!(remark.contains(reason), "{bad:?}: {remark}");
    }
    for extreme in [i64::MIN, i64::MAX] {
        let request = PopRequest { invisible_ms: extreme, born_ms: extreme, ..pop("g") };
        assert!(receive(&mut client, &request).await.is_empty());
    }
}
