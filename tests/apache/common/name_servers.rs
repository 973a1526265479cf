//! Name servers that are down.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use rocketmq_client::{Message, Producer, SendErrorKind};
use rocketmq_transport::{Certainty, Stage};
use tokio::net::TcpSocket;

use crate::support::setup::{cluster, producer, started};

#[tokio::test]
async fn a_first_name_server_that_is_down_fails_no_send() {
    let cluster = cluster();
    cluster.create_topic("first-down", 4).expect("a running broker");
    let (_reserved, down) = unused_address();
    let list = format!("{down};{}", cluster.namesrv());
    // A timeout that is too short for waiting until a dial times out.
    let builder = Producer::builder("apache-suite").namesrv(&list).timeout(Duration::from_secs(3));
    let producer = started(builder).await;
    for _ in 0..100 {
        producer.send(Message::new("first-down", "body")).await.expect("one name server is enough");
    }
    assert_eq!(cluster.dump("first-down").expect("a running broker").len(), 100);
}

#[tokio::test]
async fn a_send_without_a_running_name_server_fails_with_a_route_error() {
    let (_reserved, down) = unused_address();
    let producer = started(producer(down).timeout(Duration::from_secs(3))).await;
    let error = producer.send(Message::new("any", "body")).await.expect_err("nobody listens");
    assert!(matches!(error.kind(), SendErrorKind::Route(_)), "{error}");
    assert_eq!((error.stage(), error.certainty()), (Stage::Route, Certainty::NotSent));
}

/// An address on which nothing listens, and the socket that keeps other tests from taking it.
fn unused_address() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a port is free");
    let address = socket.local_addr().expect("it is bound");
    (socket, address)
}
