//! Receipt handles, and the texts of a response from which they are built.

use bytes::Bytes;
use rocketmq_transport::{Code, FieldError, HeaderEncoding, Request};

use crate::{
    assert_one_short_line,
    header::PlainHeader,
    protocol::{
        consume::{
            batch_ack::BatchAck,
            pop::{PopResponse, PoppedMessage},
            receipt_handle::ReceiptHandle,
        },
        json::JsonBody,
        operation::DecodeHeader,
    },
};

/// The first line of the input is a handle, and the others are the fields of a response. Both survive their encoders, and an ack
/// names exactly the offset of its message.
pub fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let (first, rest) = text.split_once('\n').unwrap_or((&text, ""));
    match first.parse::<ReceiptHandle>() {
        Ok(handle) => {
            for (read, written) in first.split(' ').zip(handle.to_string().split(' ')) {
                assert!(
                    read == written || read.parse::<i128>().is_ok_and(|read| read.to_string() == written)
                );
            }
            check_handle(&handle);
        }
        Err(error) => assert_one_short_line(&error.to_string()),
    }
    match receive(
        FIELDS.into_iter().zip(rest.lines()).map(|(name, value)| (name.into(), value.into())).collect(),
    ) {
        Ok(response) => check_response(&response),
        Err(error) => assert_one_short_line(&error.to_string()),
    }
}

fn check_handle(handle: &ReceiptHandle) {
    assert_eq!(handle.to_string().parse().as_ref(), Ok(handle));
    if BatchAck::accepts(handle) {
        let mut batch = BatchAck::new(&handle.broker);
        batch.add("shop", "orders", handle).expect("an accepted handle");
        let body = batch.to_json();
        assert!(body.len() < 12_000 + 6 * handle.broker.len());
        let acks = BatchAck::parse(&body).expect("our own body").acks.remove(0);
        assert!(acks.offsets.iter().map(|bit| acks.start_offset + bit as i64).eq([handle.queue_offset]));
    }
}

fn check_response(response: &PopResponse) {
    let fields = Request { code: Code::SUCCESS, header: response, body: Bytes::new() }.fields();
    assert_eq!(receive(fields).as_ref(), Ok(response));
    for (queue, offsets) in response.message_offsets.iter().take(4) {
        let (topic, queue_id) = (&*queue.retry.topic_name("shop", "orders"), queue.queue_id);
        let messages =
            offsets.iter().map(|&queue_offset| PoppedMessage { topic, queue_id, queue_offset, handle: None });
        let handles = response.receipt_handles(&"broker-a".into(), messages);
        assert_eq!(handles.len(), offsets.len());
        let start = if response.start_offsets.is_empty() {
            offsets.first()
        } else {
            response.start_offsets.get(queue)
        };
        for (handle, offset) in handles.iter().zip(offsets) {
            let position =
                handle.as_ref().ok().map(|it| (it.retry, it.queue_id, it.start_offset, it.queue_offset));
            assert_eq!(position, start.map(|start| (queue.retry, queue_id, *start, *offset)));
        }
        if let Some(Ok(handle)) = handles.last() {
            assert!(response.order_count(handle).is_none_or(|count| count > 0));
            check_handle(handle);
        }
    }
}

fn receive(fields: Vec<(String, String)>) -> Result<PopResponse, FieldError> {
    PopResponse::decode(&PlainHeader { fields, ..PlainHeader::default() }.to_response(HeaderEncoding::Binary))
}

/// A plain delivery, an ordered one through a proxy, and the extremes.
pub fn seeds() -> Vec<Vec<u8>> {
    let (min, max) = (i64::MIN, i64::MAX);
    vec![
        "100 1700000000000 60000 3 0 broker-a 2 103\n1700000000000\n60000\n3\n0\n0 2 100;1 0 7\n0 2 100,103;1 0 7".into(),
        "7 1 2 999 2 a 0 7 4096\n1\n2\n999\n5\n\n0 2 100;2 0 7\n0 2 1;0 qo2%100 3".into(),
        format!("{min} {max} {max} 0 1 a 4294967295 {max}\n{max}\n{min}\n0\n0\n0 0 {max}\n0 0 {min},{max}").into(),
    ]
}

const FIELDS: [&str; 7] = [
    "popTime",
    "invisibleTime",
    "reviveQid",
    "restNum",
    "startOffsetInfo",
    "msgOffsetInfo",
    "orderCountInfo",
];
