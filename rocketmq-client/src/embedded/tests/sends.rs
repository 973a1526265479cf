//! Sending messages.

use super::*;
use crate::{
    message::queue::MessageQueue,
    protocol::{json::JsonBody, operation::DecodeHeader},
};

#[tokio::test]
async fn the_first_send_to_a_topic_creates_it_and_the_message_can_be_read_back() {
    let (broker, mut name_server, mut client) = one_broker(EmbeddedBroker::builder()).await;
    assert_eq!(name_server.route("orders").await.code(), code::TOPIC_NOT_EXIST);
    let default = TopicRoute::parse(name_server.route("TBW102").await.body()).unwrap();
    assert_eq!((default.queue_datas[0].perm, default.queue_datas[0].write_queue_nums), (7, 8));

    let response = client.send(&message("orders"), "a body").await;
    let stored = SendResponse::decode(&response).unwrap();
    assert_eq!(response.code(), Code::SUCCESS);
    assert_eq!((stored.queue_id, stored.queue_offset), (3, 0));
    assert_eq!(response.field("transactionId").as_deref(), Some("0A"));
    assert_eq!(response.field("MSG_REGION").as_deref(), Some("DefaultRegion"));
    assert_eq!(response.field("TRACE_ON").as_deref(), Some("true"));

    let route = TopicRoute::parse(name_server.route("orders").await.body()).unwrap();
    assert_eq!((route.queue_datas[0].perm, route.queue_datas[0].write_queue_nums), (6, 4));
    assert_eq!(route.broker_datas[0].master(), Some(broker.brokers().next().unwrap().1.as_str()));

    let [read] = &broker.stored("orders")[..] else { panic!("one message") };
    assert_eq!(read.queue, MessageQueue::new("orders", "broker-0", 3));
    assert_eq!((read.queue_offset, read.body.as_ref()), (0, &b"a body"[..]));
    assert_eq!(read.offset_message_id, stored.offset_message_id);
    assert_eq!((read.unique_key.as_deref(), read.tag.as_deref()), (Some("0A"), Some("apfel ö")));
    assert_eq!(read.keys, ["k1", "k2"]);
    assert_eq!(read.properties["x"], "1");
    assert_eq!((read.flag, read.born_timestamp_ms, &*read.producer_group), (9, 1_700_000_000_000, "group"));
    assert_eq!(read.born_host, client.stream.local_addr().unwrap());
    assert!(read.store_timestamp_ms > read.born_timestamp_ms);
    broker.close().await;
}

#[tokio::test]
async fn both_field_layouts_and_both_header_encodings_store_the_same_message() {
    /// A header with the long field names of `SEND_MESSAGE`.
    struct LongFieldNames;

    impl Header for LongFieldNames {
        fn write(&self, fields: &mut Fields<'_>) {
            for (name, value) in [("producerGroup", "group"), ("topic", "orders"), ("defaultTopic", "TBW102")]
            {
                fields.str(name, value);
            }
            for (name, value) in [("defaultTopicQueueNums", 4), ("queueId", 3), ("sysFlag", 0), ("flag", 9)] {
                fields.int(name, value);
            }
            fields.int("bornTimestamp", 1_700_000_000_000);
            fields.str("properties", &message("orders").properties);
        }
    }

    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder()).await;
    for encoding in [HeaderEncoding::Json, HeaderEncoding::Binary] {
        client.options.encoding = encoding;
        assert_eq!(client.send(&message("orders"), "body").await.code(), Code::SUCCESS);
        assert_eq!(client.call(code::SEND_MESSAGE, &LongFieldNames, "body").await.code(), Code::SUCCESS);
    }
    let stored = broker.stored("orders");
    assert_eq!(stored.iter().map(|it| it.queue_offset).collect::<Vec<_>>(), [0, 1, 2, 3]);
    for one in &stored {
        assert_eq!(
            (&one.properties, &one.body, &one.queue),
            (&stored[0].properties, &stored[0].body, &stored[0].queue)
        );
    }
}

#[tokio::test]
async fn an_invalid_send_is_refused_with_the_code_of_a_real_broker_and_stores_nothing() {
    let (broker, _, mut client) =
        one_broker(EmbeddedBroker::builder().topic("t", 2).max_message_bytes(4)).await;
    let good = SendRequest { queue_id: 0, ..message("t") };
    let long = format!("x\u{1}{}\u{2}", "v".repeat(32_767));
    for (bad, body, code, reason) in [
        (good.clone(), "", 1, "no body"),
        (good.clone(), "12345", 13, "msg body length limit 4B"),
        (SendRequest { queue_id: 2, ..good.clone() }, "b", 29, "queueId[2] is illegal"),
        (SendRequest { topic: "a.b".into(), ..good.clone() }, "b", 29, "contains '.'"),
        (SendRequest { topic: "TBW102".into(), ..good.clone() }, "b", 29, "is reserved for brokers"),
        (
            SendRequest { topic: "u".into(), default_topic: "t".into(), ..good.clone() },
            "b",
            17,
            "topic[u] not exist",
        ),
        (
            SendRequest { topic: "u".into(), default_topic_queue_nums: 0, ..good.clone() },
            "b",
            29,
            "is 0, not between",
        ),
        (SendRequest { properties: long.into(), ..good.clone() }, "b", 13, "properties length limit"),
        (SendRequest { batch: true, ..good.clone() }, "b", 13, "the batch cannot be read"),
        (SendRequest { topic: Cow::Borrowed(""), ..good.clone() }, "b", 1, "field b is missing"),
    ] {
        let response = client.send(&bad, body).await;
        let remark = response.remark().unwrap_or_default().into_owned();
        assert_eq!(response.code(), Code(code), "{bad:?}: {remark}");
        assert!(remark.contains(reason), "{bad:?}: {remark}");
    }
    assert_eq!((broker.stored_count("t"), broker.stored_count("u")), (0, 0));
    assert_eq!(client.send(&good, "1234").await.code(), Code::SUCCESS);
}

#[tokio::test]
async fn extreme_numbers_are_accepted_or_refused_by_the_usual_rules() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder()).await;
    let all = |number: i32| SendRequest {
        queue_id: number,
        default_topic_queue_nums: i32::MAX,
        sys_flag: number,
        born_timestamp: i64::from(number) << 32,
        flag: number,
        reconsume_times: number,
        ..message("t")
    };
    assert_eq!(client.send(&all(i32::MIN), "b").await.code(), Code::SUCCESS);
    assert_eq!(client.send(&all(i32::MAX), "b").await.code(), code::INVALID_PARAMETER);
    let [stored] = &broker.stored("t")[..] else { panic!("one message") };
    assert_eq!((stored.flag, stored.sys_flag, stored.born_timestamp_ms), (i32::MIN, i32::MIN, i64::MIN));
    assert!(stored.queue.id() < 8);
}

#[tokio::test]
async fn a_full_broker_refuses_messages_and_keeps_the_stored_ones() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().max_retained_messages(1)).await;
    assert_eq!(client.send(&message("t"), "b").await.code(), Code::SUCCESS);
    assert_eq!(client.send(&message("t"), "b").await.code(), code::SERVICE_NOT_AVAILABLE);
    assert_eq!(broker.stored_count("t"), 1);
}
