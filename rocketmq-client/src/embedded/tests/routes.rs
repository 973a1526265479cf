//! The name server.

use super::*;
use crate::protocol::admin::topic_list::TopicList;

#[tokio::test]
async fn old_clients_get_number_keys_without_quotes_unless_they_ask_for_standard_json() {
    struct Plain;

    impl Header for Plain {
        fn write(&self, fields: &mut Fields<'_>) {
            fields.str("topic", "t");
        }
    }

    let (_broker, mut name_server, _) = one_broker(EmbeddedBroker::builder().topic("t", 1)).await;
    name_server.options.version = 400;
    let bare = name_server.call(code::GET_ROUTEINFO_BY_TOPIC, &Plain, "").await;
    assert!(String::from_utf8_lossy(bare.body()).contains(r#""brokerAddrs":{0:"#));
    let asked = name_server.route("t").await;
    assert!(String::from_utf8_lossy(asked.body()).contains(r#""brokerAddrs":{"0":"#));
    name_server.options.version = 401;
    let new = name_server.call(code::GET_ROUTEINFO_BY_TOPIC, &Plain, "").await;
    assert_eq!(new.body(), asked.body());
    let cluster = name_server.call(code::GET_BROKER_CLUSTER_INFO, &(), "").await;
    assert!(String::from_utf8_lossy(cluster.body()).contains(r#""brokerAddrs":{0:"#));
}

#[tokio::test]
async fn the_name_server_lists_every_topic_that_has_a_route() {
    for (auto, expected) in
        [(AutoCreateTopics::On, &["a", "b", "TBW102"][..]), (AutoCreateTopics::Off, &["a", "b"][..])]
    {
        let builder = EmbeddedBroker::builder().topic("b", 1).topic("a", 1).auto_create_topics(auto);
        let (_broker, mut name_server, _) = one_broker(builder).await;
        let response = name_server.call(code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &(), "").await;
        let list: TopicList = serde_json::from_slice(response.body()).unwrap();
        assert_eq!(list.topic_list, expected);
        for topic in list.topic_list {
            assert_eq!(name_server.route(&topic).await.code(), Code::SUCCESS, "{topic}");
        }
    }
}
