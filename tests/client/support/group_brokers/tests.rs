//! Tests of the model's rules that a consumer encounters only after a fault.

use std::sync::Arc;

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Peer, Request, Transport, TransportConfig};
use tokio::time::{Instant, sleep};

use super::{OFFSET_AT_TIME, RUNTIME_INFO, UPTIME_MS, header, retry_queue, text};
use crate::{
    support::values::{SECOND, queue},
    support::{
        group_network::{Cluster, GROUP},
        network::{COMMIT, COMMITTED, SEND},
    },
};

type Field<'a> = (&'static str, &'a str);

async fn call<const N: usize>(cluster: &Cluster, server: &str, code: i32, fields: [Field<'_>; N]) -> Command {
    let transport = Transport::builder(TransportConfig::default()).connector(Arc::new(cluster.host()));
    let (transport, peer): (_, Peer) =
        (transport.build().expect("valid settings"), server.parse().expect("an address"));
    let request = Request { code: Code(code), header: &header(fields), body: Bytes::new() };
    transport.call(&peer, request, SECOND).await.expect("a response").response
}

/// The offset in the response to a request about the first queue, or an empty text.
async fn offset(cluster: &Cluster, server: &str, code: i32, field: Field<'_>) -> String {
    text(&call(cluster, server, code, [("topic", "orders"), ("queueId", "0"), field]).await, "offset")
}

async fn send_copy(cluster: &Cluster, topic: &str, retries: &str) {
    let properties = "RECORD\u{1}0\u{2}RETRY_TOPIC\u{1}orders\u{2}";
    let fields = [("b", topic), ("e", "0"), ("f", "0"), ("i", properties), ("j", retries), ("l", "2")];
    assert_eq!(call(cluster, "a:1", SEND, fields).await.code(), Code(0));
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_a_dead_letter_over_its_limit_or_while_the_group_has_a_lock() {
    let cluster = Cluster::with(1, 1);
    send_copy(&cluster, "%RETRY%billing", "2").await;
    send_copy(&cluster, "%RETRY%billing", "3").await;
    send_copy(&cluster, "%DLQ%billing", "0").await;
    cluster.brokers().locks.insert((GROUP.into(), queue(0)), ("0@java".into(), Instant::now()));
    send_copy(&cluster, "%RETRY%billing", "1").await;
    let mut brokers = cluster.brokers();
    assert_eq!(brokers.queue(&retry_queue(GROUP, "a")).records, [1]);
    assert_eq!((brokers.log[1].message, &*brokers.log[1].origin, brokers.log[1].retries), (0, "orders", 2));
    assert_eq!(Vec::from_iter(brokers.dead_letters.iter().map(|letter| letter.retries)), [3, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn offset_zero_is_named_only_for_a_queue_with_its_first_message_in_memory() {
    for (messages, first, is_on_disk, named) in
        [(0, 0, false, ""), (2, 0, false, "0"), (2, 1, false, ""), (2, 0, true, "")]
    {
        let cluster = Cluster::with(1, messages);
        cluster.brokers().names_zero_only_if_young = true;
        cluster.brokers().queue(&queue(0)).first = first;
        cluster.brokers().queue(&queue(0)).is_on_disk = is_on_disk;
        assert_eq!(offset(&cluster, "a:1", COMMITTED, ("setZeroIfNotFound", "true")).await, named);
    }
}

#[tokio::test(start_paused = true)]
async fn an_elected_replica_has_only_its_own_offsets_and_messages() {
    let cluster = Cluster::with(1, 3);
    offset(&cluster, "a:1", COMMIT, ("commitOffset", "3")).await;
    offset(&cluster, "a:2", COMMIT, ("commitOffset", "1")).await;
    cluster.brokers().queue(&queue(0)).replica_end = Some(2);
    cluster.brokers().stop_master("a");
    assert_eq!(cluster.brokers().elect("a"), [2]);
    assert!(cluster.brokers().route("orders").unwrap().contains(r#""0":"a:2""#));
    assert_eq!(offset(&cluster, "a:2", COMMITTED, ("setZeroIfNotFound", "false")).await, "1");
}

#[tokio::test(start_paused = true)]
async fn the_times_of_a_broker_follow_its_own_clock() {
    let cluster = Cluster::default();
    cluster.brokers().broker_mut("a").epoch_ms = UPTIME_MS + 7;
    cluster.fill(&queue(0), 2);
    sleep(SECOND).await;
    cluster.fill(&queue(0), 1);
    for (later, expected) in [(7, "0"), (8, "2"), (1_007, "2"), (1_008, "3")] {
        let time = (UPTIME_MS + later).to_string();
        assert_eq!(offset(&cluster, "a:1", OFFSET_AT_TIME, ("timestamp", &time)).await, expected);
    }
    let info = call(&cluster, "a:1", RUNTIME_INFO, [("bname", "a")]).await;
    assert_eq!(info.body(), br#"{"table":{"bootTimestamp":"7"}}"#);
}
