//! Creating topics at brokers that fail.

use std::{num::NonZeroU16, sync::Arc, time::Duration};

use rocketmq_client::{AdminError, BrokerSelection, Client, EmbeddedBroker, FaultSite, GroupOptions};

use crate::support::network::{Network, Reply};

const CREATE_TOPIC: i32 = 17;
const BROKERS: &str = r#"{"brokerAddrTable":{
    "a":{"brokerAddrs":{0:"a:1"},"brokerName":"a","cluster":"c"},
    "b":{"brokerAddrs":{0:"b:1"},"brokerName":"b","cluster":"c"}},
    "clusterAddrTable":{"c":["a","b"]}}"#;

#[tokio::test(start_paused = true)]
async fn a_topic_is_not_created_twice_because_a_response_is_missing() {
    let network = Network::default();
    network.always("ns:1", Reply::Cut);
    network.always("ns:2", Reply::Body(Duration::ZERO, BROKERS));
    let a = network
        .peer("a:1", |request, _| if request.code().0 == CREATE_TOPIC { Reply::Cut } else { Reply::Bare });
    let b = network.always("b:1", Reply::Bare);
    let client = Client::builder().namesrv("ns:1;ns:2").connector(Arc::new(network)).build().unwrap();
    let queues = NonZeroU16::new(8).unwrap();
    let error = client.admin().create_topic("orders", queues, &BrokerSelection::All).await.unwrap_err();
    assert!(error.to_string().starts_with("1 of 2 brokers have not confirmed that"), "{error}");
    let AdminError::Incomplete { created, failures } = &error else { panic!("{error}") };
    assert_eq!((created.len(), failures.len(), failures[0].broker()), (1, 1, Some("a")), "{error}");
    assert_eq!([a, b].map(|broker| broker.count(CREATE_TOPIC)), [1, 1]);
}

#[tokio::test]
async fn a_user_who_may_not_read_settings_overwrites_nothing() {
    let broker = EmbeddedBroker::builder().topic("orders", 16).start().await.unwrap();
    let refusals = ["code=351,answer=16:no", "code=201,answer=16:no"].map(|fault| fault.parse().unwrap());
    broker.set_faults(FaultSite::EveryBroker, refusals).unwrap();
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
    let (admin, all) = (client.admin().timeout(Duration::from_secs(45)), BrokerSelection::All);
    for (topic, queues) in [("orders", 16), ("new", 1)] {
        admin.create_topic(topic, NonZeroU16::MIN, &all).await.unwrap();
        assert_eq!(admin.route(topic).await.unwrap()[0].read_queues, queues);
    }
    let mut outcomes = admin.create_group("billing", GroupOptions::default(), &all).await.unwrap();
    outcomes.remove(0).result.expect_err("the group may exist");
}
