use super::*;
use crate::protocol::{heartbeat::java_hash, json::JsonBody};

/// A route with the brokers a to d: a and d have a master, b has only a replica, and c has an invalid
/// address.
fn route(queues: &str) -> TopicRoute {
    let text = format!(
        r#"{{"brokerDatas":[
            {{"brokerName":"d","brokerAddrs":{{"0":"d:1","1":"d:2"}}}},
            {{"brokerName":"a","brokerAddrs":{{"0":"a:1"}}}},
            {{"brokerName":"b","brokerAddrs":{{"1":"b:2"}}}},
            {{"brokerName":"c","brokerAddrs":{{"0":"c"}}}}],{queues}}}"#
    );
    TopicRoute::parse(text.as_bytes()).unwrap()
}

fn shape(route: Result<PublishRoute, Box<[UnusableBroker]>>) -> Vec<(String, String, u32)> {
    let brokers = route.map_or(Vec::new(), |route| route.brokers.into_vec());
    brokers
        .into_iter()
        .map(|broker| (broker.name().to_string(), broker.master.to_string(), broker.queues.len()))
        .collect()
}

#[test]
fn the_turn_of_a_broker_begins_with_its_first_queue() {
    let route = route(
        r#""queueDatas":[
                {"brokerName":"d","perm":6,"readQueueNums":2,"writeQueueNums":2},
                {"brokerName":"a","perm":6,"readQueueNums":3,"writeQueueNums":3}]"#,
    );
    let route = PublishRoute::of(&"t".into(), &route, TurnCounter::default()).unwrap();
    assert_eq!(["a", "d", "unknown"].map(|name| route.at(route.turn_of(name))), [(0, 0), (1, 0), (0, 0)]);
}

#[test]
fn writable_queues_of_brokers_with_a_master_are_ordered_by_name() {
    let route = route(
        r#""queueDatas":[
            {"brokerName":"d","perm":6,"readQueueNums":1,"writeQueueNums":2},
            {"brokerName":"a","perm":2,"readQueueNums":0,"writeQueueNums":3},
            {"brokerName":"b","perm":6,"readQueueNums":4,"writeQueueNums":4},
            {"brokerName":"c","perm":6,"readQueueNums":4,"writeQueueNums":4},
            {"brokerName":"x","perm":6,"readQueueNums":4,"writeQueueNums":4}]"#,
    );
    let expected = [("a".into(), "a:1".into(), 3), ("d".into(), "d:1".into(), 2)];
    assert_eq!(shape(PublishRoute::of(&"t".into(), &route, TurnCounter::default())), expected);
}

#[test]
fn a_route_without_a_writable_queue_is_none() {
    for queues in [
        r#""queueDatas":[]"#,
        r#""queueDatas":null"#,
        r#""queueDatas":[{"brokerName":"a","perm":4,"writeQueueNums":4}]"#,
        r#""queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":0}]"#,
        r#""queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":-5}]"#,
        r#""queueDatas":[{"brokerName":"b","perm":6,"writeQueueNums":4}]"#,
        r#""orderTopicConf":"b:4;x:9;a;a:x;:""#,
    ] {
        assert_eq!(
            shape(PublishRoute::of(&"t".into(), &route(queues), TurnCounter::default())),
            [],
            "{queues}"
        );
    }
}

#[test]
fn a_fixed_order_of_queues_takes_precedence_over_the_queues_of_the_brokers() {
    let queues = r#""orderTopicConf":"d:1; a:5;b:2;a:7",
        "queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":9}]"#;
    let expected = [("d".into(), "d:1".into(), 1), ("a".into(), "a:1".into(), 5)];
    assert_eq!(shape(PublishRoute::of(&"t".into(), &route(queues), TurnCounter::default())), expected);
}

#[test]
fn a_default_route_has_no_more_queues_than_a_new_topic_gets() {
    let route = route(
        r#""queueDatas":[{"brokerName":"a","perm":7,"readQueueNums":8,"writeQueueNums":8},
            {"brokerName":"d","perm":7,"readQueueNums":8,"writeQueueNums":2}]"#,
    );
    let expected = [("a".into(), "a:1".into(), 4), ("d".into(), "d:1".into(), 2)];
    assert_eq!(shape(PublishRoute::of_default(&"t".into(), &route, TurnCounter::default())), expected);
}

#[test]
fn a_sharding_key_selects_the_queue_that_java_selects() {
    let queues = r#""queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":7},
        {"brokerName":"d","perm":6,"writeQueueNums":5}]"#;
    let route = PublishRoute::of(&"t".into(), &route(queues), TurnCounter::default()).unwrap();
    // The absolute hash codes modulo 12 are 6, 11, 1 and 8. The last hash code is the lowest integer.
    for (key, broker, id) in
        [("abc", "a", 6), ("customer-17", "d", 4), ("größe", "a", 1), ("polygenelubricants", "d", 1)]
    {
        assert_eq!(
            route.keys().queue_of_hash(java_hash(key).unsigned_abs()),
            MessageQueue::new("t", broker, id),
            "{key}"
        );
    }
}

#[test]
fn a_count_from_a_hostile_route_allocates_nothing() {
    let queues = format!(r#""queueDatas":[{{"brokerName":"a","perm":6,"writeQueueNums":{}}}]"#, i32::MAX);
    assert_eq!(
        shape(PublishRoute::of(&"t".into(), &route(&queues), TurnCounter::default())),
        [("a".into(), "a:1".into(), i32::MAX as u32)]
    );
}

#[test]
fn a_key_selects_the_queue_that_java_selects_in_a_fixed_order_of_queues() {
    let route =
        PublishRoute::of(&"t".into(), &route(r#""orderTopicConf":"d:5;a:7""#), TurnCounter::default());
    // The absolute hash codes modulo 12 are 6 and 1.
    let queues = ["abc", "größe"]
        .map(|key| route.as_ref().unwrap().keys().queue_of_hash(java_hash(key).unsigned_abs()));
    assert_eq!(queues, [MessageQueue::new("t", "a", 1), MessageQueue::new("t", "d", 1)]);
}

#[test]
fn the_queues_of_a_static_topic_have_a_number_in_the_topic() {
    let queues = r#""queueDatas":[{"brokerName":"a","perm":6,"writeQueueNums":2},
            {"brokerName":"b","perm":6,"writeQueueNums":1},{"brokerName":"d","perm":6,"writeQueueNums":1}],
        "topicQueueMappingByBroker":{
            "a":{"totalQueues":5,"epoch":1,"currIdMap":{0:0,3:1}},
            "b":{"totalQueues":5,"epoch":1,"currIdMap":{1:0}},
            "d":{"totalQueues":5,"epoch":1,"currIdMap":{2:0}}}"#;
    let route = PublishRoute::of(&"t".into(), &route(queues), TurnCounter::default()).unwrap();
    let turns: Vec<_> = (0..4).map(|turn| route.at(turn)).collect();
    assert_eq!(turns, [(0, 0), (0, 3), (1, 2), (0, 0)]);
    assert_eq!((0..3).map(|turn| route.brokers()[0].queue_at(turn)).collect::<Vec<_>>(), [0, 3, 0]);
    let broker_of = |id| route.find(&MessageQueue::new("t", "moved", id)).map(|broker| &**broker.name());
    // Broker b has no master, and queue 4 no broker.
    assert_eq!([0, 1, 2, 3, 4].map(broker_of), [Some("a"), None, Some("d"), Some("a"), None]);
    // The absolute hash codes of the keys modulo 5.
    for (key, id) in [("abc", 96_354 % 5), ("a", 97 % 5), ("b", 98 % 5)] {
        assert_eq!(route.keys().queue_of_hash(java_hash(key).unsigned_abs()).id(), id, "{key}");
    }
}
