//! Requests and responses are read as they were written, and the handles of messages follow the rules of
//! Java.

use std::collections::BTreeMap;

use proptest::prelude::*;
use rocketmq_transport::{EncodeOptions, FrameLimits, HeaderEncoding, Opaque, Request, decode_frame};

use super::*;
use crate::{
    message::properties::{self, POP_CK},
    protocol::{
        consume::{
            ack::AckMessage,
            invisible_time::{ChangeInvisibleTime, ChangedTime},
        },
        operation,
        status::StatusClass,
    },
};

/// The command that a peer receives. For a response, `code` is the status.
fn received(code: Code, header: &dyn Header, body: &Bytes) -> Command {
    let request = Request { code, header, body: body.clone() };
    let limits = FrameLimits::default();
    // Brokers cannot read these codes in binary headers.
    let options = EncodeOptions { encoding: HeaderEncoding::Json, ..EncodeOptions::default() };
    let frame = request.encode(Opaque(1), options, &limits).unwrap();
    decode_frame(&mut bytes::BytesMut::from(&*frame), &limits).unwrap().expect("a whole frame")
}

/// A response with the three texts, in their order in the protocol.
struct Texts([&'static str; 3]);

impl Header for Texts {
    fn write(&self, fields: &mut Fields<'_>) {
        for (name, value) in [("popTime", 1_700_000_000_000), ("invisibleTime", 60_000), ("reviveQid", 3)] {
            fields.int(name, value);
        }
        fields.int("restNum", 0);
        for (name, text) in ["startOffsetInfo", "msgOffsetInfo", "orderCountInfo"].into_iter().zip(self.0) {
            fields.str(name, text);
        }
    }
}

fn response(texts: [&'static str; 3]) -> Result<PopResponse, FieldError> {
    PopResponse::decode(&received(Code::SUCCESS, &Texts(texts), &Bytes::new()))
}

fn message(topic: &str, queue_id: u32, queue_offset: i64) -> PoppedMessage<'_> {
    PoppedMessage { topic, queue_id, queue_offset, handle: None }
}

/// The text of each handle, or of its error.
fn handles(response: &PopResponse, messages: &[PoppedMessage<'_>]) -> Vec<String> {
    let handles = response.receipt_handles(&"broker-a".into(), messages.iter().copied());
    handles
        .into_iter()
        .map(|handle| handle.map_or_else(|error| error.to_string(), |it| it.to_string()))
        .collect()
}

#[test]
fn requests_are_read_as_they_were_written() {
    for (start, order, text) in
        [(StartPosition::Earliest, true, "a || b"), (StartPosition::Latest, false, "")]
    {
        let request = PopRequest {
            group: "g".into(),
            topic: "t".into(),
            queue_id: PopRequest::ALL_QUEUES,
            max_messages: 32,
            invisible_ms: 60_000,
            poll_ms: 15_000,
            born_ms: 0,
            start,
            expression: text.into(),
            expression_type: "TAG".into(),
            order,
            attempt_id: text.into(),
            broker: "broker-a".into(),
        };
        let read = PopRequest::decode(&received(code::POP_MESSAGE, &request, &Bytes::new()));
        assert_eq!(read, Ok(request));
    }
    let handle = "100 1700000000000 60000 3 1 broker-a 2 103".parse().unwrap();
    let ack = AckMessage::new("g", "t", &handle);
    assert_eq!((&*ack.topic, ack.queue_id, ack.queue_offset), ("%RETRY%g_t", 2, 103));
    let read = AckMessage::decode(&received(code::ACK_MESSAGE, &ack, &Bytes::new()));
    assert_eq!(read, Ok(ack.clone()));
    let change = ChangeInvisibleTime { message: ack, invisible_ms: 5, suspend: true };
    let command = received(code::CHANGE_MESSAGE_INVISIBLETIME, &change, &Bytes::new());
    assert_eq!(ChangeInvisibleTime::decode(&command), Ok(change));
}

#[test]
fn a_response_without_messages_is_no_error_and_one_of_a_busy_broker_is() {
    for nothing in [code::POLLING_TIMEOUT, code::PULL_NOT_FOUND] {
        let read = operation::read::<PopRequest<'_>>(&received(nothing, &(), &Bytes::new()));
        assert_eq!(read.unwrap(), Ok(None));
    }
    let busy = operation::read::<PopRequest<'_>>(&received(code::POLLING_FULL, &(), &Bytes::new()));
    let busy = busy.unwrap_err();
    assert_eq!(busy.code, code::POLLING_FULL);
    assert_eq!(StatusClass::of(busy.code, &busy.remark), StatusClass::Unavailable);
}

#[test]
fn handles_are_built_from_the_texts_of_the_response() {
    let response = response(["0 2 100;1 0 5", "0 2 100,103;1 0 5", ""]).unwrap();
    let messages = [message("t", 2, 100), message("%RETRY%g_t", 0, 5), message("t", 2, 103)];
    assert_eq!(
        handles(&response, &messages),
        [
            "100 1700000000000 60000 3 0 broker-a 2 100",
            "5 1700000000000 60000 3 1 broker-a 0 5",
            "100 1700000000000 60000 3 0 broker-a 2 103",
        ]
    );
    let unlisted = &handles(&response, &[message("t", 7, 1)])[0];
    assert!(unlisted.contains("startOffsetInfo"), "{unlisted}");
    let moved = handles(&response, &[message("t", 2, 7), message("t", 2, 8)]);
    assert!(moved[1].ends_with(" 2 103"), "the offset with the same index: {moved:?}");
}

#[test]
fn a_message_with_a_handle_keeps_it_and_counts_for_its_retry_topic() {
    let response = response(["0 0 100;1 0 5", "0 0 100;1 0 5", ""]).unwrap();
    let own = "5 1600000000000 30000 1 1 broker-b 0 5";
    let stored = format!("TAGS\u{1}a\u{2}{POP_CK}\u{1}{own}\u{2}");
    let property = properties::decode(&stored).find_map(|(name, value)| (name == POP_CK).then_some(value));
    let retried = PoppedMessage { handle: property, ..message("t", 0, 5) };
    let read = handles(&response, &[retried, message("t", 0, 100)]);
    assert_eq!(read, [own, "100 1700000000000 60000 3 0 broker-a 0 100"]);
    let malformed = PoppedMessage { handle: Some("x"), ..message("t", 0, 5) };
    assert!(handles(&response, &[malformed])[0].contains("a receipt handle"));
}

#[test]
fn without_start_offsets_the_first_message_of_a_queue_is_the_start() {
    let response = response(["", "", ""]).unwrap();
    let read = handles(&response, &[message("t", 1, 8), message("t", 1, 9), message("t", 2, 4)]);
    let starts: Vec<_> = read.iter().filter_map(|handle| handle.split(' ').next()).collect();
    assert_eq!(starts, ["8", "8", "4"]);
}

#[test]
fn the_count_of_an_ordered_message_is_that_of_its_offset_or_else_of_its_queue() {
    let response = response(["0 2 100", "0 2 100,101", "0 2 1;0 qo2%100 3"]).unwrap();
    let count = |offset| {
        let handle = format!("100 1 1 999 0 b 2 {offset}").parse().unwrap();
        response.order_count(&handle)
    };
    assert_eq!((count(100), count(101)), (Some(3), Some(1)));
    assert_eq!(response.order_count(&"0 1 1 999 0 b 3 0".parse().unwrap()), None);
}

#[test]
fn malformed_texts_are_errors_that_name_their_field() {
    for (texts, name) in [
        (["0 2", "", ""], "startOffsetInfo"),
        (["0 2 3 4", "", ""], "startOffsetInfo"),
        (["0 2 3;0 2 4", "", ""], "startOffsetInfo"),
        (["7 2 3", "", ""], "startOffsetInfo"),
        (["", "0 2 1,,2", ""], "msgOffsetInfo"),
        (["", "", "0 qo2 1"], "orderCountInfo"),
    ] {
        assert_eq!(response(texts).unwrap_err().name(), name, "{texts:?}");
    }
}

#[test]
fn a_changed_time_gives_the_handle_that_replaces_the_old_one() {
    let old = "100 1700000000000 60000 3 1 broker-a 2 103".parse().unwrap();
    let changed = ChangedTime { pop_time: 1_700_000_000_009, invisible_ms: 5, revive_queue: 4 };
    let read = |changed: ChangedTime| {
        operation::read::<ChangeInvisibleTime<'_>>(&received(Code::SUCCESS, &changed, &Bytes::new())).unwrap()
    };
    let new = read(changed).unwrap().unwrap().new_handle(&old);
    assert_eq!(new.to_string(), "103 1700000000009 5 4 1 broker-a 2 103");
    let acked_before = ChangedTime { pop_time: 0, invisible_ms: 0, revive_queue: 0 };
    assert_eq!(read(acked_before), Ok(None));
}

fn queue() -> impl Strategy<Value = PoppedQueue> {
    let retry = prop::sample::select(vec![RetryFlag::Normal, RetryFlag::RetryV1, RetryFlag::RetryV2]);
    (retry, 0..4_u32).prop_map(|(retry, queue_id)| PoppedQueue { retry, queue_id })
}

prop_compose! {
    fn pop_response()(
        [pop_time, invisible_ms, rest] in any::<[i64; 3]>(),
        revive_queue in any::<i32>(),
        queues in prop::collection::btree_map(queue(), prop::collection::btree_set(0..i64::MAX, 1..5), 1..6),
        order_counts in prop::collection::btree_map((queue(), any::<Option<i64>>()), any::<i32>(), 0..6),
        body in "[a-z]{0,9}",
    ) -> PopResponse {
        PopResponse {
            pop_time, invisible_ms, rest, revive_queue, order_counts: BTreeMap::from_iter(order_counts),
            start_offsets: queues.iter().map(|(queue, offsets)| (*queue, *offsets.first().unwrap())).collect(),
            message_offsets: queues.into_iter().map(|(queue, offsets)| (queue, offsets.into_iter().collect())).collect(),
            body: body.into(),
        }
    }
}

proptest! {
    #[test]
    fn a_response_is_read_as_it_was_written_and_each_message_has_its_own_handle(response in pop_response()) {
        let command = received(Code::SUCCESS, &response, &response.body);
        prop_assert_eq!(operation::read::<PopRequest<'_>>(&command).unwrap(), Ok(Some(response.clone())));

        let messages = response.message_offsets.iter().flat_map(|(queue, offsets)| {
            let topic = queue.retry.topic_name("g", "t").into_owned();
            offsets.iter().map(move |offset| (topic.clone(), queue.queue_id, *offset))
        });
        let messages: Vec<_> = messages.collect();
        let popped = messages.iter().map(|(topic, queue_id, offset)| message(topic, *queue_id, *offset));
        let handles = response.receipt_handles(&"b".into(), popped);
        prop_assert_eq!(handles.len(), messages.len());
        for (handle, (topic, queue_id, offset)) in handles.into_iter().zip(&messages) {
            let handle = handle.unwrap();
            prop_assert_eq!(&*handle.retry.topic_name("g", "t"), &**topic);
            prop_assert_eq!((handle.queue_id, handle.queue_offset), (*queue_id, *offset));
            prop_assert_eq!(handle.pop_time, response.pop_time);
        }
    }
}
