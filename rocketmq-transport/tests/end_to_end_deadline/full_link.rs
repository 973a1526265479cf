//! A TCP peer that reads less than is sent: requests wait in the transport, where they can be withdrawn.

use std::sync::Arc;

use rocketmq_transport::{
    Certainty, Connector, Peer, TcpConnector, Transport, TransportConfig,
    test_support::{ScriptedPeer, steady_clock},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpSocket},
    time::sleep,
};

use crate::support::*;

/// Listens with a small receive buffer, so that what the peer does not read stays on our side.
fn listen() -> (TcpListener, Peer) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(8 << 10).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(16).unwrap();
    let peer = Peer::from(listener.local_addr().unwrap());
    (listener, peer)
}

/// Lets 1,000 requests of 1 KiB expire while the peer reads nothing. Returns how many were withdrawn, after
/// checking that exactly the others arrive.
async fn withdrawn<S>(connector: impl Connector + 'static, name: Peer, accept: impl Future<Output = S>) -> u64
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    steady_clock();
    // The last request has to follow the others on their connection.
    let builder = Transport::builder(config(|config| config.min_silence = 60 * SECOND));
    let client = Client::real(builder.connector(Arc::new(connector)).build().unwrap());
    let _first = client.call(within(60 * SECOND).to(name.clone()));
    let mut peer = ScriptedPeer::at(name.clone(), accept.await);
    peer.expect().await;

    let request = within(ms(500)).to(name.clone()).body(vec![7; 1 << 10]);
    let mut withdrawn = 0;
    for call in Vec::from_iter((0..1_000).map(|_| client.call(request.clone()))) {
        withdrawn += u64::from(call.fails().await.certainty() == Certainty::NotSent);
    }
    let _last = client.call(within(60 * SECOND).to(name).code(1));
    for _ in withdrawn..1_000 {
        peer.expect_code(SEND).await;
    }
    peer.expect_code(1).await;
    withdrawn
}

async fn withdrawn_over_tcp(connector: TcpConnector) -> u64 {
    let (listener, name) = listen();
    withdrawn(connector, name, async { listener.accept().await.unwrap().0 }).await
}

#[tokio::test]
async fn requests_that_expire_at_a_peer_that_reads_nothing_are_withdrawn() {
    for connector in [TcpConnector::new(), TcpConnector::new().keep_alive(None)] {
        let withdrawn = withdrawn_over_tcp(connector).await;
        assert!(withdrawn >= MIN_WITHDRAWN, "{withdrawn}");
    }
}

#[tokio::test]
async fn the_limit_of_unsent_bytes_can_be_raised_and_turned_off() {
    for limit in [Some(1 << 20), None] {
        let withdrawn =
            withdrawn_over_tcp(TcpConnector::new().max_unsent_bytes(limit).keep_alive(None)).await;
        assert!(withdrawn < MIN_WITHDRAWN, "{withdrawn} with {limit:?}");
    }
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn expired_requests_are_withdrawn_with_tls() {
    use rocketmq_transport::{
        TlsConfig, TlsConnector,
        test_support::{Authority, TlsServer},
    };

    let authority = Authority::new();
    let server = TlsServer::new(&authority.issue(&["127.0.0.1"]), None);
    let tls = TlsConfig::new().root_certificates(authority.root());
    let connector = TlsConnector::new(tls, Arc::new(TcpConnector::new())).unwrap();
    let (listener, name) = listen();
    let accept = async { server.accept(listener.accept().await.unwrap().0).await.unwrap() };
    let withdrawn = withdrawn(connector, name, accept).await;
    assert!(withdrawn >= MIN_WITHDRAWN, "{withdrawn}");
}

#[cfg(feature = "socks5")]
#[tokio::test]
async fn expired_requests_are_withdrawn_behind_a_socks5_proxy() {
    use rocketmq_transport::{Socks5Connector, Socks5Proxy};

    let (listener, proxy) = listen();
    let connector = Socks5Connector::new(Arc::new(TcpConnector::new()))
        .through(Socks5Proxy::new(proxy), "*".parse().unwrap());
    let accept = async {
        let mut stream = listener.accept().await.unwrap().0;
        rocketmq_transport::test_support::serve_socks5(&mut stream, None, 0).await.unwrap();
        stream
    };
    let withdrawn = withdrawn(connector, broker(), accept).await;
    assert!(withdrawn >= MIN_WITHDRAWN, "{withdrawn}");
}

#[tokio::test]
async fn a_link_that_is_full_but_moves_keeps_its_connection() {
    steady_clock();
    let (listener, name) = listen();
    let mut settings = TransportConfig::default();
    settings.max_write_stall = SECOND;
    let client = Client::real(Transport::new(settings).unwrap());
    let request = |budget| within(budget).to(name.clone()).body(vec![7; 4 << 10]);
    let first = client.call(request(60 * SECOND));
    let mut peer = ScriptedPeer::at(name.clone(), listener.accept().await.unwrap().0);
    tokio::spawn(async move {
        loop {
            let request = peer.expect().await;
            peer.respond(&request).await;
            sleep(ms(20)).await;
        }
    });
    let generation = first.succeeds().await.generation;

    // The link stays full for 2.5 s, and written requests expire all the time.
    let calls = Vec::from_iter((500..2_500).map(|budget| client.call(request(ms(budget)))));
    for call in calls {
        if let Err(error) = call.ended().await {
            assert_eq!(error.code_id(), "RMQ-T01", "{error}");
        }
    }
    // No backlog of expired requests is ahead of a new one.
    assert_eq!(client.call(request(3 * SECOND)).succeeds().await.generation, generation);
}

/// Of 1,000. The others are in the two sockets, and in the buffer of TLS.
const MIN_WITHDRAWN: u64 = 920;
