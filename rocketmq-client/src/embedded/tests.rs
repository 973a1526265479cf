//! The embedded broker as its clients see it: frames over loopback sockets.

mod access;
mod clients;
mod faults;
mod held_pull;
mod offsets;
mod outages;
mod pop;
mod pop_in_order;
mod pull;
mod query;
mod routes;
mod send_back;
mod sends;
mod servers;
mod test_client;
mod topics;

use std::borrow::Cow;

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Fields, Header, HeaderEncoding, Opaque, test_support::steady_clock};
use tokio::io::AsyncReadExt as _;

use self::test_client::TestClient;
use super::*;
use crate::{
    message::stored::StoredRecord,
    protocol::{
        consume::pull::PullRequest,
        heartbeat::{ConsumerData, Heartbeat, ProducerData, SubscriptionData, Unregister},
        json::JsonBody,
        offsets::{
            committed_offset::{CommittedOffset, Uncommitted},
            offset::OffsetRequest,
        },
        produce::send::{SendRequest, SendResponse},
        route::TopicRoute,
        served::code,
    },
};

/// The heartbeat of a client in the consumer group `g`, which reads the tags `a` and `b` of the topic `t`.
fn heartbeat(client_id: &str, version: i64) -> Bytes {
    let subscription =
        SubscriptionData { sub_version: version, ..SubscriptionData::new("t".into(), "TAG", "a || b") };
    let group = ConsumerData::new("g".into(), vec![subscription]);
    let heartbeat =
        Heartbeat { client_id: client_id.into(), consumer_data_set: vec![group], ..Heartbeat::default() };
    heartbeat.to_json()
}

/// The offset that the consumer group `g` has committed for a queue of the topic `t`.
async fn committed(client: &mut TestClient, queue_id: i32, otherwise: Uncommitted) -> Result<String, Code> {
    let header =
        CommittedOffset { group: "g".into(), topic: "t".into(), queue_id, otherwise, broker: "".into() };
    let response = client.call(code::QUERY_CONSUMER_OFFSET, &header, "").await;
    response.field("offset").map(Cow::into_owned).ok_or(response.code())
}

/// A message to the topic `t` with a tag.
fn tagged(tag: &str) -> SendRequest<'static> {
    let properties = format!("UNIQ_KEY\u{1}key-{tag}\u{2}KEYS\u{1}k1 k2\u{2}TAGS\u{1}{tag}\u{2}");
    SendRequest { properties: properties.into(), ..message("t") }
}

fn message(topic: &'static str) -> SendRequest<'static> {
    SendRequest {
        group: "group".into(),
        topic: topic.into(),
        default_topic: "TBW102".into(),
        default_topic_queue_nums: 4,
        queue_id: 3,
        sys_flag: 0,
        born_timestamp: 1_700_000_000_000,
        flag: 9,
        properties: "UNIQ_KEY\u{1}0A\u{2}KEYS\u{1}k1 k2\u{2}TAGS\u{1}apfel ö\u{2}x\u{1}1\u{2}".into(),
        reconsume_times: 0,
        batch: false,
        broker: "broker-0".into(),
    }
}

/// A cluster with one broker, and a client of the name server and of the broker.
async fn one_broker(builder: EmbeddedBrokerBuilder) -> (EmbeddedBroker, TestClient, TestClient) {
    steady_clock();
    let broker = builder.start().await.unwrap();
    let name_server = TestClient::connect(broker.namesrv()).await;
    let client = TestClient::connect(broker.brokers().next().unwrap().1).await;
    (broker, name_server, client)
}
