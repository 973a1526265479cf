//! The fault scripts of the servers.

use std::io;

use rocketmq_transport::fault::Fault;
use tokio::net::TcpStream;

use super::*;
use crate::protocol::offsets::offset::MaxOffset;

#[tokio::test]
async fn a_fault_strikes_only_at_its_site() {
    let busy: Fault = "code=310,times=1,answer=2:busy".parse().unwrap();
    let builder = EmbeddedBroker::builder().brokers(2).topic("t", 4).fault(FaultSite::Broker(1), busy);
    let broker = builder.start().await.unwrap();
    let mut clients = Vec::new();
    for (_, peer) in broker.brokers() {
        clients.push(TestClient::connect(peer).await);
    }
    let mut codes = Vec::new();
    for _ in 0..2 {
        for client in &mut clients {
            codes.push(client.send(&message("t"), "b").await.code().0);
        }
    }
    assert_eq!(codes, [0, 2, 0, 0]);
    assert_eq!(broker.stored_count("t"), 3);
    let struck = |site| broker.faults_struck(site).unwrap();
    assert_eq!(
        (struck(FaultSite::EveryBroker), struck(FaultSite::Broker(0)), struck(FaultSite::Broker(1))),
        (1, 0, 1)
    );
}

#[tokio::test]
async fn each_broker_counts_its_own_requests_and_faults_can_change_at_run_time() {
    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 4).start().await.unwrap();
    broker.set_faults(FaultSite::EveryBroker, ["times=1,answer=2".parse().unwrap()]).unwrap();
    for (_, peer) in broker.brokers() {
        let mut client = TestClient::connect(peer).await;
        assert_eq!(client.send(&message("t"), "b").await.code(), Code::SYSTEM_BUSY);
        assert_eq!(client.send(&message("t"), "b").await.code(), Code::SUCCESS);
    }
    broker.set_faults(FaultSite::NameServer, ["answer=2".parse().unwrap()]).unwrap();
    let mut name_server = TestClient::connect(broker.namesrv()).await;
    assert_eq!(name_server.route("t").await.code(), Code::SYSTEM_BUSY);
    broker.set_faults(FaultSite::NameServer, []).unwrap();
    assert_eq!(name_server.route("t").await.code(), Code::SUCCESS);
}

#[tokio::test]
async fn a_fault_can_be_for_one_queue_whatever_the_name_of_its_field() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    let busy = Fault::parse("queue=3,answer=2:busy", &[EmbeddedBroker::QUEUE]).unwrap();
    broker.set_faults(FaultSite::EveryBroker, [busy]).unwrap();
    for (queue_id, code) in [(2, Code::SUCCESS), (3, Code::SYSTEM_BUSY)] {
        let sent = client.send(&SendRequest { queue_id, ..message("t") }, "b").await;
        assert_eq!(sent.code(), code, "the short name, queue {queue_id}");
        let offset =
            MaxOffset { topic: "t".into(), queue_id, timestamp: None, boundary: None, broker: "".into() };
        let read = client.call(code::GET_MAX_OFFSET, &offset, "").await;
        assert_eq!(read.code(), code, "the long name, queue {queue_id}");
    }
}

#[tokio::test]
async fn a_broker_that_refused_connections_accepts_them_again_on_the_same_port() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let peer = broker.brokers().next().unwrap().1.clone();
    let dial = async || TcpStream::connect(peer.as_str()).await.map_err(|error| error.kind()).err();
    // While a connection uses the port, the system gives it to no other socket.
    let mut open = TestClient::connect(&peer).await;
    open.send(&message("t"), "b").await;
    broker.set_faults(FaultSite::EveryBroker, ["connect=refuse".parse().unwrap()]).unwrap();
    while dial().await != Some(io::ErrorKind::ConnectionRefused) {
        tokio::task::yield_now().await;
    }
    broker.set_faults(FaultSite::EveryBroker, []).unwrap();
    while dial().await.is_some() {
        tokio::task::yield_now().await;
    }
    broker.close().await;
}
