//! Broker a responds at broker b's address.

use std::{io, sync::Arc, time::Duration};

use rocketmq_client::Client;
use rocketmq_tests::apache::{ClusterSpec, Member};
use rocketmq_transport::{Connecting, Connector, DialOptions, Peer, Stream, WriteReport};
use tokio::{
    io::{copy_bidirectional, duplex},
    net::TcpStream,
    sync::watch,
    time::{sleep, timeout},
};

use crate::support::{
    consumer_cases::{Case, Kind, cases, for_all, wait_until},
    setup::{BUDGET, cluster_for_consumers, cluster_of, pair, serving_consumers, start},
};

/// Where the addresses lead, as the consumer sees it.
#[derive(Clone, Debug)]
enum Addresses {
    Unchanged,
    AllDown,
    /// Only the name server at this address can be reached.
    BrokersDown(String),
    /// Everything can be reached, but the address `from` leads to the server at `to`.
    Moved {
        from: String,
        to: String,
    },
    /// Only the address `from` can be reached, and leads to the server at `to`.
    Reused {
        from: String,
        to: String,
    },
}

/// Each change of the addresses ends all connections, as a restart of the servers would.
#[derive(Debug)]
struct Network(watch::Sender<Addresses>);

impl Connector for Network {
    fn connect<'a>(&'a self, peer: &'a Peer, _: DialOptions) -> Connecting<'a> {
        Box::pin(async move {
            let mut addresses = self.0.subscribe();
            let address = match addresses.borrow_and_update().clone() {
                Addresses::Unchanged => peer.to_string(),
                Addresses::Reused { from, to } if from == peer.as_str() => to,
                Addresses::BrokersDown(name_server) if name_server == peer.as_str() => name_server,
                Addresses::Moved { from, to } => {
                    if from == peer.as_str() {
                        to
                    } else {
                        peer.to_string()
                    }
                }
                _ => return Err(io::ErrorKind::ConnectionRefused.into()),
            };
            let mut server = TcpStream::connect(address).await?;
            let (near, mut far) = duplex(64 << 10);
            tokio::spawn(async move {
                tokio::select! {
                    _ = copy_bidirectional(&mut server, &mut far) => {}
                    _ = addresses.changed() => {}
                }
            });
            Ok(Stream::new(near, WriteReport::Exact))
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_broker_at_the_old_address_delivers_nothing_and_gets_no_commit() {
    let cluster = pair().lock().await;
    let [a, b] = cluster.brokers()[..] else { panic!("two brokers") };
    for_all(cases(&cluster, "reused-address", 1, Kind::PULLING), async |case| {
        let network = Arc::new(Network(watch::Sender::new(Addresses::Unchanged)));
        let client = Client::builder().namesrv(&cluster.namesrv().to_string()).connector(network.clone());
        let consumer = case.started(case.consumer(&client.build().unwrap())).await;
        let queues = case.queues().await;
        let (at_a, at_b) = queues.split_at(1);
        let sender = case.client();
        consumer.set_paused(&at_a[0], true);
        case.receive_all(&consumer, &case.send_to(&sender, at_b, 5).await).await;
        wait_until("the commit of the start", async || case.committed().await[0] == Some(0)).await;

        network.0.send_replace(Addresses::AllDown);
        let of_b = case.send_to(&sender, at_b, 5).await;
        let of_a = case.send_to(&sender, at_a, 20).await;
        sleep(RESTART).await;
        network.0.send_replace(Addresses::Reused { from: b.to_string(), to: a.to_string() });
        let foreign = timeout(RESTART, consumer.receive_and_ack()).await;
        assert!(foreign.is_err(), "{foreign:?}");
        assert_eq!(case.committed().await[0], Some(0));

        // The real broker b is recognized without a name server.
        network.0.send_replace(Addresses::Reused { from: b.to_string(), to: b.to_string() });
        case.receive_all(&consumer, &of_b).await;
        network.0.send_replace(Addresses::Unchanged);
        consumer.set_all_paused(false);
        case.receive_all(&consumer, &of_a).await;
        consumer.shutdown(BUDGET).await;
    })
    .await;
}

/// After a power loss, the name server keeps listing broker b, while broker a registers at b's address.
#[tokio::test(flavor = "multi_thread")]
async fn a_name_server_that_lists_two_brokers_at_one_address_confirms_neither() {
    let brokers = ["broker-a", "broker-b"].map(serving_consumers).into();
    let cluster = start(ClusterSpec { brokers, ..ClusterSpec::default() });
    let [a, b] = cluster.brokers()[..] else { panic!("two brokers") };
    // This changes the port that broker a registers, and not the one at which it listens. A change of the
    // permission makes it register at once.
    let register_a_at = |port: u16| {
        let settings = format!("listenPort={port}\nbrokerPermission=6");
        cluster.request(0, UPDATE_BROKER_CONFIG, &[], &settings).expect("a running broker");
    };
    let network = Arc::new(Network(watch::Sender::new(Addresses::Unchanged)));
    let cases = cases(&cluster, "disputed-address", 1, Kind::PULLING);
    let running = for_all(&cases, async |case| {
        let client = Client::builder().namesrv(&cluster.namesrv().to_string()).connector(network.clone());
        let consumer = case.started(case.consumer(&client.build().unwrap())).await;
        let queues = case.queues().await;
        consumer.set_paused(&queues[0], true);
        case.receive_all(&consumer, &case.send_to(&case.client(), &queues[1..], 5).await).await;
        (case, consumer)
    })
    .await;

    network.0.send_replace(Addresses::BrokersDown(cluster.namesrv().to_string()));
    let sent = for_all(&cases, async |case| case.send(20).await).await;
    sleep(RESTART).await;
    register_a_at(b.port());
    sleep(Duration::from_secs(1)).await;
    network.0.send_replace(Addresses::Moved { from: b.to_string(), to: a.to_string() });
    for_all(&running, async |(case, consumer)| {
        let foreign = timeout(RESTART, consumer.receive_and_ack()).await;
        assert!(foreign.is_err(), "{}: {foreign:?}", case.name);
    })
    .await;

    network.0.send_replace(Addresses::Unchanged);
    register_a_at(a.port());
    for_all(running.iter().zip(&sent), async |((case, consumer), sent)| {
        consumer.set_all_paused(false);
        case.receive_all(consumer, sent).await;
        consumer.shutdown(BUDGET).await;
    })
    .await;
}

/// Both clusters have the same name, and a `broker-a`.
#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_the_same_names_in_another_cluster_is_not_read() {
    let mut ours = cluster_of(serving_consumers("broker-a"));
    let theirs = cluster_for_consumers();
    for_all(cases(theirs, "twin-cluster", 1, Kind::PULLING), async |case| case.send(30).await).await;
    let cases = cases(&ours, "twin-cluster", 1, Kind::PULLING);
    let network = Arc::new(Network(watch::Sender::new(Addresses::Unchanged)));
    let running = for_all(&cases, async |case| {
        let client = Client::builder().namesrv(&ours.namesrv().to_string()).connector(network.clone());
        let consumer = case.started(case.consumer(&client.build().unwrap())).await;
        case.receive_all(&consumer, &case.send(5).await).await;
        (case, consumer)
    })
    .await;

    network.0.send_replace(Addresses::BrokersDown(ours.namesrv().to_string()));
    let sent = for_all(&cases, async |case| case.send(10).await).await;
    let [from, to] = [&ours, theirs].map(|cluster| cluster.brokers()[0].to_string());
    ours.terminate(Member::Broker(0)).expect("a running broker");
    network.0.send_replace(Addresses::Moved { from, to });
    for_all(&running, async |(case, consumer)| {
        let foreign = timeout(2 * RESTART, consumer.receive_and_ack()).await;
        assert!(foreign.is_err(), "{}: {foreign:?}", case.name);
        let committed = Case::new(theirs, "twin-cluster", case.kind).committed().await;
        assert!(committed[0].is_none_or(|offset| offset == 0), "{}: {committed:?}", case.name);
    })
    .await;

    ours.restart(Member::Broker(0)).expect("a stopped broker");
    network.0.send_replace(Addresses::Unchanged);
    for_all(running.iter().zip(&sent), async |((case, consumer), sent)| {
        assert_eq!(case.receive_all(consumer, sent).await, 0);
        consumer.shutdown(BUDGET).await;
    })
    .await;
}

const UPDATE_BROKER_CONFIG: i32 = 25;
/// The time of a quick restart. It is also enough for the consumer to connect again.
const RESTART: Duration = Duration::from_secs(7);
