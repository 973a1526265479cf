//! Receiving ordered messages by POP.

use super::{
    pop::{LONG_MS, ack, bodies, hide, messages, pop, receive},
    *,
};
use crate::protocol::{
    consume::{
        ack::AckMessage,
        pop::{PopRequest, PopResponse},
        receipt_handle::ReceiptHandle,
    },
    operation::DecodeHeader,
};

/// A request for ordered messages.
fn ordered(attempt_id: &'static str) -> PopRequest<'static> {
    PopRequest { order: true, attempt_id: attempt_id.into(), ..pop("g") }
}

/// A broker with `bodies` in one queue.
async fn with_messages(bodies: &[&'static str]) -> (EmbeddedBroker, TestClient) {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 1)).await;
    for body in bodies {
        assert_eq!(
            client.send(&SendRequest { queue_id: 0, ..message("t") }, body).await.code(),
            Code::SUCCESS
        );
    }
    (broker, client)
}

#[tokio::test]
async fn a_queue_is_blocked_until_its_last_delivery_is_acked() {
    let (_broker, mut client) = with_messages(&["a", "b", "c"]).await;
    let two = PopRequest { max_messages: 2, ..ordered("") };
    let received = receive(&mut client, &two).await;
    let handles: Vec<_> = received.iter().map(|(_, handle)| handle).collect();
    assert_eq!((received.len(), handles[0].revive_queue), (2, 999));
    assert!(receive(&mut client, &two).await.is_empty());
    ack(&mut client, "g", handles[1]).await;
    assert!(receive(&mut client, &two).await.is_empty(), "the first message is not acked");

    // In one write, so that the request is held before the ack arrives.
    let last = AckMessage::new("g", "t", handles[0]);
    let held = PopRequest { poll_ms: LONG_MS, ..ordered("") };
    client.send_all([(code::POP_MESSAGE, &held as &dyn Header), (code::ACK_MESSAGE, &last)]).await;
    let mut responses = [client.read().await, client.read().await];
    responses.sort_by_key(Command::opaque);
    assert_eq!(messages(&responses[0])[0].0.body, "c");

    assert_eq!(ack(&mut client, "g", handles[0]).await.code(), Code::SUCCESS, "it was acked before");
    let made_up = ReceiptHandle { queue_offset: 2, pop_time: 1, ..handles[0].clone() };
    assert_eq!(ack(&mut client, "g", &made_up).await.code(), Code::SUCCESS, "it belongs to another delivery");
}

#[tokio::test]
async fn a_returned_message_blocks_its_queue_for_its_time_and_counts_its_deliveries() {
    let (_broker, mut client) = with_messages(&["a", "b"]).await;
    let one = PopRequest { max_messages: 1, poll_ms: LONG_MS, ..ordered("") };
    let mut handle = receive(&mut client, &one).await.remove(0).1;
    for earlier in 1..=2 {
        let new = hide(&mut client, &handle, 20).await;
        assert_eq!((new.pop_time, new.revive_queue), (handle.pop_time, 999));
        let response = client.call(code::POP_MESSAGE, &one, "").await;
        let received = messages(&response);
        assert_eq!(received[0].0.body, "a");
        handle = received[0].1.clone();
        assert_eq!(PopResponse::decode(&response).unwrap().order_count(&handle), Some(earlier));
    }
    ack(&mut client, "g", &handle).await;
    assert_eq!(hide(&mut client, &handle, 20).await.pop_time, 0, "an acked message has no new time");
    assert_eq!(bodies(&mut client, &one).await, ["b"]);
}

#[tokio::test]
async fn a_repeated_request_gets_the_messages_of_the_first_one_and_its_acks_must_fit_them() {
    let (_broker, mut client) = with_messages(&["a", "b", "c"]).await;
    let first = PopRequest { max_messages: 1, ..ordered("one") };
    let lost = receive(&mut client, &first).await.remove(0).1;
    assert!(receive(&mut client, &ordered("two")).await.is_empty());
    let response = client.call(code::POP_MESSAGE, &first, "").await;
    let (record, handle) = messages(&response).remove(0);
    assert_eq!(
        (&*record.body, PopResponse::decode(&response).unwrap().order_count(&handle)),
        (&b"a"[..], None)
    );
    assert_ne!(handle, lost);
    let unknown = ReceiptHandle { queue_offset: 2, ..handle.clone() };
    assert_eq!(ack(&mut client, "g", &unknown).await.code(), code::MESSAGE_ILLEGAL);
    ack(&mut client, "g", &handle).await;
    assert_eq!(bodies(&mut client, &ordered("two")).await, ["b", "c"]);
}
