//! Messages that stay in their response.

use bytes::Bytes;

use super::{read, record, response};
use crate::message::{
    queue::MessageQueue,
    received::{BufferedMessage, ReceivedMessage},
};

fn four() -> Bytes {
    response(&[5, 6, 8, 9].map(|offset| record(offset, format!("{offset} apples"))))
}

fn in_response(body: &Bytes) -> Option<Vec<BufferedMessage>> {
    BufferedMessage::in_response(body, &MessageQueue::new("orders", "broker-a", 3), "orders", |_| true)
}

fn describe(it: &ReceivedMessage) -> String {
    let origin = (it.born_at(), it.born_host(), it.stored_at(), it.offset_message_id());
    format!("{:?}", (it, it.body(), it.flag(), Vec::from_iter(it.properties()), origin))
}

#[test]
fn with_any_bit_changed_they_are_as_if_decoded_at_once_or_left_to_the_decoder() {
    let original = four();
    let mut compared = 0;
    for bit in 0..8 * original.len() {
        let mut body = original.to_vec();
        body[bit / 8] ^= 1 << (bit % 8);
        let body = Bytes::from(body);
        let Some(messages) = in_response(&body) else { continue };
        assert!(messages.is_sorted_by(|one, next| one.queue_offset() < next.queue_offset()), "bit {bit}");
        let late =
            messages.into_iter().map(|it| (it.queue_offset(), it.stored(), describe(&it.unpack().unwrap())));
        let early = read(body).into_iter().map(Result::unwrap).map(|it| {
            (it.queue_offset(), (it.stored_at(), it.offset_message_id().store_host), describe(&it))
        });
        assert_eq!(Vec::from_iter(late), Vec::from_iter(early), "bit {bit}");
        compared += 1;
    }
    assert!(compared > 1_000, "{compared}");
}

#[test]
fn the_response_counts_until_its_last_message_is_handed_out_and_is_free_then() {
    let body = four();
    let messages = in_response(&body).unwrap();
    assert_eq!(Vec::from_iter(messages.iter().map(BufferedMessage::stored_len)), [0, 0, 0, 2 * body.len()]);
    let _kept = Vec::from_iter(messages.into_iter().map(BufferedMessage::unpack));
    assert!(body.is_unique());
}

#[test]
fn retries_and_rejected_messages_are_left_to_the_decoder() {
    let mut records = [5, 6, 7, 8].map(|offset| record(offset, "apples"));
    for (topic, is_accepted) in [("orders", false), ("%RETRY%billing", true)] {
        records.iter_mut().for_each(|record| record.topic = topic.into());
        let queue = MessageQueue::new(topic, "broker-a", 3);
        assert!(BufferedMessage::in_response(&response(&records), &queue, topic, |_| is_accepted).is_none());
    }
}
