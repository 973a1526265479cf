//! Offsets by position and by time, and committed offsets.

use super::*;
use crate::protocol::offsets::{commit_offset::CommitOffset, offset::MinOffset};

#[tokio::test]
async fn offsets_are_found_by_the_ends_of_a_queue_and_by_time() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    for body in ["one", "two"] {
        client.send(&message("t"), body).await;
    }
    let header = |queue_id, timestamp| OffsetRequest {
        topic: "t".into(),
        queue_id,
        timestamp,
        boundary: None,
        broker: "".into(),
    };
    let mut call = async |code, header: &OffsetRequest<'_>| {
        let response = client.call(code, header, "").await;
        response.field("offset").map(|offset| offset.into_owned()).ok_or(response.code())
    };
    let offset = |offset: &str| Ok(offset.to_owned());
    assert_eq!(call(code::GET_MAX_OFFSET, &header(3, None)).await, offset("2"));
    assert_eq!(call(code::GET_MAX_OFFSET, &header(0, None)).await, offset("0"));
    assert_eq!(call(code::GET_MAX_OFFSET, &header(-9, None)).await, offset("0"));
    assert_eq!(call(code::GET_MIN_OFFSET, &header(3, None)).await, offset("0"));
    let last = broker.stored("t")[1].store_timestamp_ms;
    for (timestamp, expected) in [(0, "0"), (last + 1, "2"), (i64::MAX, "2")] {
        let found = call(code::SEARCH_OFFSET_BY_TIMESTAMP, &header(3, Some(timestamp))).await;
        assert_eq!(found, offset(expected), "{timestamp}");
    }
    for (timestamp, expected) in [(0, "0"), (last, "1"), (i64::MAX, "1")] {
        let upper = OffsetRequest { boundary: Some("UPPER".into()), ..header(3, Some(timestamp)) };
        let found = call(code::SEARCH_OFFSET_BY_TIMESTAMP, &upper).await;
        assert_eq!(found, offset(expected), "upper boundary, {timestamp}");
    }
    assert_eq!(call(code::SEARCH_OFFSET_BY_TIMESTAMP, &header(3, None)).await, Err(Code::SYSTEM_ERROR));
}

#[tokio::test]
async fn the_earliest_store_time_is_that_of_the_first_message_and_an_empty_queue_has_none() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    client.send(&message("t"), "one").await;
    let header = |queue_id| MinOffset {
        topic: "t".into(),
        queue_id,
        timestamp: None,
        boundary: None,
        broker: "".into(),
    };
    let stored = broker.stored("t")[0].store_timestamp_ms;
    for (queue, time) in [(3, stored), (0, -1)] {
        let response = client.call(code::GET_EARLIEST_MSG_STORETIME, &header(queue), "").await;
        assert_eq!(response.require("timestamp"), Ok(time));
    }
}

#[tokio::test]
async fn a_committed_offset_belongs_to_one_group_and_one_queue() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    client.send(&message("t"), "body").await;
    assert_eq!(committed(&mut client, 3, Uncommitted::Zero).await, Ok("0".into()), "the queue has a message");
    assert_eq!(committed(&mut client, 3, Uncommitted::NotFound).await, Err(code::QUERY_NOT_FOUND));
    assert_eq!(
        committed(&mut client, 0, Uncommitted::Zero).await,
        Err(code::QUERY_NOT_FOUND),
        "the queue is empty"
    );
    let commit = |queue_id, offset| CommitOffset {
        group: "g".into(),
        topic: "t".into(),
        queue_id,
        offset,
        broker: "".into(),
    };
    for offset in [7, 1] {
        let done = client.call(code::UPDATE_CONSUMER_OFFSET, &commit(3, offset), "").await;
        assert_eq!(done.code(), Code::SUCCESS);
        assert_eq!(committed(&mut client, 3, Uncommitted::Zero).await, Ok(offset.to_string()));
    }
    assert_eq!(committed(&mut client, 2, Uncommitted::Zero).await, Err(code::QUERY_NOT_FOUND));
    for (bad, code) in [
        (commit(4, 1), code::INVALID_PARAMETER),
        (CommitOffset { topic: "u".into(), ..commit(3, 1) }, code::TOPIC_NOT_EXIST),
    ] {
        assert_eq!(client.call(code::UPDATE_CONSUMER_OFFSET, &bad, "").await.code(), code);
    }
}

#[tokio::test]
async fn a_new_group_gets_no_offset_in_an_old_topic() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().old_topics()).await;
    client.send(&message("t"), "body").await;
    assert_eq!(committed(&mut client, 3, Uncommitted::Zero).await, Err(code::QUERY_NOT_FOUND));
}
