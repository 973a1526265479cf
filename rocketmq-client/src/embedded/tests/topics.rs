//! Topics: creation, settings, statistics.

use super::*;
use crate::protocol::{
    admin::create_topic::CreateTopic, admin::topic_config::TopicConfigBody, json::JsonBody,
};

/// The header of a request about a topic.
struct TopicHeader(&'static str);

impl Header for TopicHeader {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", self.0);
    }
}

#[tokio::test]
async fn without_automatic_topics_neither_the_default_topic_nor_a_new_one_exists() {
    let builder = EmbeddedBroker::builder().auto_create_topics(AutoCreateTopics::Off);
    let (broker, mut name_server, mut client) = one_broker(builder).await;
    assert_eq!(name_server.route("TBW102").await.code(), code::TOPIC_NOT_EXIST);
    assert_eq!(client.send(&message("orders"), "b").await.code(), code::TOPIC_NOT_EXIST);
    broker.create_topic("orders", 4).unwrap();
    assert_eq!(client.send(&message("orders"), "b").await.code(), Code::SUCCESS);
}

#[tokio::test]
async fn a_topic_created_by_request_exists_at_that_broker_only() {
    let broker = EmbeddedBroker::builder().brokers(2).start().await.unwrap();
    let mut name_server = TestClient::connect(broker.namesrv()).await;
    let second = broker.brokers().nth(1).unwrap().1.clone();
    let mut client = TestClient::connect(&second).await;
    let mut create = CreateTopic {
        topic: "orders".into(),
        default_topic: "TBW102".into(),
        read_queue_nums: 3,
        write_queue_nums: 2,
        perm: 4,
        sys_flag: 0,
        order: false,
        attributes: None,
    };
    assert_eq!(client.call(code::UPDATE_AND_CREATE_TOPIC, &create, "").await.code(), Code::SUCCESS);
    let route = TopicRoute::parse(name_server.route("orders").await.body()).unwrap();
    let [queues] = &route.queue_datas[..] else { panic!("{route:?}") };
    assert_eq!((&*queues.broker_name, queues.read_queue_nums, queues.write_queue_nums), ("broker-1", 3, 2));
    assert_eq!((queues.perm, route.broker_datas[0].master()), (4, Some(second.as_str())));
    create.write_queue_nums = -1;
    let refused = client.call(code::UPDATE_AND_CREATE_TOPIC, &create, "").await;
    assert!(refused.remark().unwrap_or_default().contains("writeQueueNums is -1"), "{refused:?}");
}

#[tokio::test]
async fn a_broker_returns_the_settings_and_the_queue_offsets_of_its_topics() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 2)).await;
    client.send(&SendRequest { queue_id: 1, ..message("t") }, "one").await;
    let settings = client.call(code::GET_TOPIC_CONFIG, &TopicHeader("t"), "").await;
    let settings: TopicConfigBody = serde_json::from_slice(settings.body()).unwrap();
    assert_eq!((&*settings.topic_name, settings.write_queue_nums, settings.perm), ("t", 2, 6));
    let stats = client.call(code::GET_TOPIC_STATS_INFO, &TopicHeader("t"), "").await;
    let time = broker.stored("t")[0].store_timestamp_ms;
    let expected = format!(
        r#"{{"brokerName":"broker-0","queueId":1,"topic":"t"}}:{{"minOffset":0,"maxOffset":1,"lastUpdateTimestamp":{time}}}}}}}"#
    );
    let stats = String::from_utf8_lossy(stats.body()).into_owned();
    assert!(stats.ends_with(&expected), "{stats}");
    for code in [code::GET_TOPIC_CONFIG, code::GET_TOPIC_STATS_INFO] {
        assert_eq!(client.call(code, &TopicHeader("u"), "").await.code(), code::TOPIC_NOT_EXIST);
    }
}
