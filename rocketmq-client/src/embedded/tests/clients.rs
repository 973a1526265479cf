//! Clients, consumer groups and the locks of queues.

use super::*;
use crate::protocol::{
    consume::{
        consumer_list::{ConsumerGroup, ConsumerList},
        lock_queues::{LockQueues, LockedQueues},
    },
    json::{JsonBody, QueueName},
    operation::DecodeHeader,
};

const GROUP: ConsumerGroup<'static> = ConsumerGroup { group: Cow::Borrowed("g") };

/// The ids of the clients of the group.
async fn members(client: &mut TestClient) -> Result<Vec<String>, Code> {
    let response = client.call(code::GET_CONSUMER_LIST_BY_GROUP, &GROUP, "").await;
    if response.code() != Code::SUCCESS {
        return Err(response.code());
    }
    Ok(serde_json::from_slice::<ConsumerList>(response.body()).unwrap().consumer_id_list)
}

/// Expects the notification that the members of the group have changed.
async fn expect_notification(client: &mut TestClient) {
    let notification = client.notification().await;
    assert_eq!((notification.code(), notification.is_oneway()), (code::NOTIFY_CONSUMER_IDS_CHANGED, true));
    assert_eq!(ConsumerGroup::decode(&notification), Ok(GROUP));
}

#[tokio::test]
async fn a_client_is_known_from_its_heartbeat_to_the_end_of_its_connection() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder()).await;
    let groups = ["b", "a"].map(|group| ProducerData { group_name: group.into() });
    let heartbeat =
        Heartbeat { client_id: "me".into(), producer_data_set: groups.into(), ..Heartbeat::default() };
    assert_eq!(client.call(code::HEART_BEAT, &(), heartbeat.to_json()).await.code(), Code::SUCCESS);
    let known = KnownClient {
        client_id: "me".into(),
        broker: "broker-0".into(),
        remote: client.stream.local_addr().unwrap(),
        producer_groups: vec!["a".into(), "b".into()],
        consumer_groups: vec![],
    };
    assert_eq!(broker.clients(), [known]);
    let unregister =
        Unregister { client_id: "me".into(), producer_group: "a".into(), consumer_group: "".into() };
    assert_eq!(client.call(code::UNREGISTER_CLIENT, &unregister, "").await.code(), Code::SUCCESS);
    assert_eq!(broker.clients()[0].producer_groups, ["b"]);
    let bad = client.call(code::HEART_BEAT, &(), "{").await;
    assert!(bad.remark().unwrap_or_default().contains("cannot be read"), "{bad:?}");
    drop(client);
    while !broker.clients().is_empty() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn the_members_of_a_group_are_listed_and_notified_of_each_change() {
    let (broker, _, mut first) = one_broker(EmbeddedBroker::builder()).await;
    let mut second = TestClient::connect(broker.brokers().next().unwrap().1).await;
    assert_eq!(members(&mut first).await, Err(Code::SYSTEM_ERROR));
    first.call(code::HEART_BEAT, &(), heartbeat("one", 1)).await;
    expect_notification(&mut first).await;
    second.call(code::HEART_BEAT, &(), heartbeat("two", 1)).await;
    expect_notification(&mut first).await;
    expect_notification(&mut second).await;
    assert_eq!(members(&mut first).await, Ok(vec!["one".into(), "two".into()]));
    assert_eq!(broker.clients()[0].consumer_groups, ["g"]);

    first.call(code::HEART_BEAT, &(), heartbeat("one", 1)).await;
    let unregister =
        Unregister { client_id: "one".into(), producer_group: "".into(), consumer_group: "g".into() };
    first.call(code::UNREGISTER_CLIENT, &unregister, "").await;
    expect_notification(&mut second).await;
    assert_eq!(members(&mut first).await, Ok(vec!["two".into()]));
    first.call(code::HEART_BEAT, &(), heartbeat("one", 1)).await;
    expect_notification(&mut first).await;
    drop(second);
    expect_notification(&mut first).await;
    assert_eq!(members(&mut first).await, Ok(vec!["one".into()]));
    assert!(first.notifications.is_empty(), "a heartbeat that changes nothing causes no notification");
}

#[tokio::test]
async fn a_queue_stays_locked_for_one_client_of_a_group_until_it_is_unlocked_or_the_broker_restarts() {
    // During the restart, this open connection keeps other sockets from taking the port.
    let (broker, _, _open) = one_broker(EmbeddedBroker::builder()).await;
    let queue = QueueName { broker_name: "broker-0".into(), queue_id: 1, topic: "t".into() };
    let body = |client_id: &str| {
        let locks = LockQueues {
            only_this_broker: false,
            client_id: client_id.into(),
            consumer_group: "g".into(),
            mq_set: vec![queue.clone()],
        };
        serde_json::to_vec(&locks).unwrap()
    };
    let lock = async |code, client_id| {
        // A lock outlives its connection.
        let mut client = TestClient::connect(broker.brokers().next().unwrap().1).await;
        let response = client.call(code, &(), body(client_id)).await;
        serde_json::from_slice::<LockedQueues>(response.body()).map_or(0, |locked| locked.locked.len())
    };
    assert_eq!(lock(code::LOCK_BATCH_MQ, "one").await, 1);
    assert_eq!(lock(code::LOCK_BATCH_MQ, "two").await, 0);
    lock(code::UNLOCK_BATCH_MQ, "one").await;
    assert_eq!(lock(code::LOCK_BATCH_MQ, "two").await, 1);
    broker.restart(FaultSite::Broker(0)).await.unwrap();
    assert_eq!(lock(code::LOCK_BATCH_MQ, "one").await, 1);
}

#[tokio::test]
async fn a_member_is_a_connection() {
    let (broker, _, mut first) = one_broker(EmbeddedBroker::builder()).await;
    let mut second = TestClient::connect(broker.brokers().next().unwrap().1).await;
    first.call(code::HEART_BEAT, &(), heartbeat("one", 1)).await;
    second.call(code::HEART_BEAT, &(), heartbeat("one", 1)).await;
    assert_eq!(members(&mut first).await.unwrap(), ["one", "one"]);
    second.call(code::HEART_BEAT, &(), heartbeat("two", 1)).await;
    assert_eq!(members(&mut first).await.unwrap(), ["one", "two"]);
}

#[tokio::test]
async fn another_topic_causes_a_notification_unless_the_group_broadcasts() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder()).await;
    let text = String::from_utf8(heartbeat("one", 1).to_vec()).unwrap();
    for heartbeat in [text.clone(), text.replace("\"t\"", "\"u\"")] {
        client.call(code::HEART_BEAT, &(), heartbeat).await;
        expect_notification(&mut client).await;
    }
    client.call(code::HEART_BEAT, &(), text.replace("CLUSTERING", "BROADCASTING")).await;
    members(&mut client).await.unwrap();
    assert!(client.notifications.is_empty());
}

#[tokio::test]
async fn the_first_heartbeat_creates_the_retry_topic_at_its_broker() {
    let (_broker, mut name_server, mut client) = one_broker(EmbeddedBroker::builder().brokers(2)).await;
    assert_eq!(name_server.route("%RETRY%g").await.code(), code::TOPIC_NOT_EXIST);
    client.call(code::HEART_BEAT, &(), heartbeat("one", 1)).await;
    let route = TopicRoute::parse(name_server.route("%RETRY%g").await.body()).unwrap();
    let queues: Vec<_> = route.queue_datas.iter().map(|it| (&*it.broker_name, it.read_queue_nums)).collect();
    assert_eq!(queues, [("broker-0", 1)]);
}
