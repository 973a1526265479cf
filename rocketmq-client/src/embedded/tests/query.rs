//! Queries for single messages.

use super::*;
use crate::protocol::{
    admin::query::{KeyKind, QueryMessage},
    operation::DecodeHeader,
};

#[tokio::test]
async fn a_message_is_found_by_its_unique_key_at_the_broker_that_has_it() {
    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 4).start().await.unwrap();
    let mut clients = Vec::new();
    for (_, peer) in broker.brokers() {
        clients.push(TestClient::connect(peer).await);
    }
    clients[1].send(&tagged("a"), "mine").await;
    clients[1].send(&tagged("b"), "other").await;
    let query = |key: &'static str, key_kind| QueryMessage {
        topic: "t".into(),
        key: key.into(),
        max: 32,
        begin: 0,
        end: i64::MAX,
        key_kind,
    };
    let mut query_at = async |client: usize, query: &QueryMessage<'_>| {
        let response = clients[client].call(code::QUERY_MESSAGE, query, "").await;
        let records = StoredRecord::decode_all(response.body_bytes()).collect::<Result<Vec<_>, _>>().unwrap();
        (response.code(), records.into_iter().map(|record| record.body).collect::<Vec<_>>())
    };
    let none = (code::QUERY_NOT_FOUND, vec![]);
    for key_kind in [KeyKind::Unique, KeyKind::Unspecified] {
        let query = query("key-a", key_kind);
        assert_eq!(query_at(1, &query).await, (Code::SUCCESS, vec!["mine".into()]));
        assert_eq!(query_at(0, &query).await, none);
        assert_eq!(query_at(1, &QueryMessage { end: 1, ..query }).await, none);
    }
    assert_eq!(query_at(1, &query("key", KeyKind::Unique)).await, none, "a part of a key does not match");
    assert_eq!(
        query_at(1, &query("k2", KeyKind::Unique)).await,
        none,
        "a key of another kind does not match"
    );
    let newest_first = vec!["other".into(), "mine".into()];
    assert_eq!(query_at(1, &query("k2", KeyKind::Unspecified)).await, (Code::SUCCESS, newest_first));
    assert_eq!(
        query_at(1, &QueryMessage { topic: "u".into(), ..query("key-a", KeyKind::Unique) }).await,
        none
    );
}

#[tokio::test]
async fn the_response_to_a_query_has_the_index_fields_that_java_clients_require() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    for tag in ["a", "b"] {
        client.send(&tagged(tag), "body").await;
    }
    let last = &broker.stored("t")[1];
    for (key, code) in [("key-a", Code::SUCCESS), ("none", code::QUERY_NOT_FOUND)] {
        let query = QueryMessage {
            topic: "t".into(),
            key: key.into(),
            max: 32,
            begin: 0,
            end: i64::MAX,
            key_kind: KeyKind::Unique,
        };
        let response = client.call(code::QUERY_MESSAGE, &query, "").await;
        assert_eq!(response.code(), code);
        assert_eq!(response.require("indexLastUpdateTimestamp"), Ok(last.store_timestamp_ms));
        let offset: i64 = response.require("indexLastUpdatePhyoffset").unwrap();
        assert!(last.offset_message_id.ends_with(&format!("{offset:016X}")));
    }
}

#[tokio::test]
async fn a_message_is_found_by_its_log_offset_at_its_own_broker_only() {
    struct At(i64);

    impl Header for At {
        fn write(&self, fields: &mut Fields<'_>) {
            fields.int("offset", self.0);
        }
    }

    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 4).start().await.unwrap();
    let peers: Vec<_> = broker.brokers().map(|(_, peer)| peer.clone()).collect();
    let mut first = TestClient::connect(&peers[0]).await;
    let mut second = TestClient::connect(&peers[1]).await;
    let ids = [first.send(&message("t"), "one").await, first.send(&message("t"), "two").await];
    let id = SendResponse::decode(&ids[1]).unwrap().offset_message_id;
    let offset = At(i64::from_str_radix(&id[16..], 16).unwrap());
    let found = first.call(code::VIEW_MESSAGE_BY_ID, &offset, "").await;
    let records: Vec<_> = StoredRecord::decode_all(found.body_bytes()).map(Result::unwrap).collect();
    assert_eq!((records.len(), &records[0].body[..]), (1, &b"two"[..]));
    assert_eq!(records[0].offset_message_id(), id);
    for (client, offset) in [(&mut second, offset), (&mut first, At(1))] {
        assert_eq!(client.call(code::VIEW_MESSAGE_BY_ID, &offset, "").await.code(), Code::SYSTEM_ERROR);
    }
}
