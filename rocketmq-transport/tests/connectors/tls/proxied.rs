//! TLS inside the tunnel of a SOCKS5 proxy.

use std::sync::Arc;

use rocketmq_transport::{
    Peer, Socks5Connector, Socks5Proxy, TcpConnector, TlsConnector, test_support::serve_socks5,
};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

use rocketmq_transport::test_support::Authority;

use super::{exchange, server::Server, trusting};

#[tokio::test]
async fn the_certificate_is_checked_for_the_peer_and_not_for_the_proxy() {
    let authority = Authority::new();
    let server = Server::start(&authority).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = Socks5Proxy::new(Peer::from(listener.local_addr().unwrap()));
    let tunnel = Socks5Connector::new(Arc::new(TcpConnector::new())).through(proxy, "*".parse().unwrap());
    let connector = TlsConnector::new(trusting(&authority), Arc::new(tunnel)).unwrap();
    let forward = async {
        let (mut near, _) = listener.accept().await.unwrap();
        let wanted = serve_socks5(&mut near, None, 0).await.unwrap();
        assert_eq!(wanted, server.peer().as_str());
        let mut far = TcpStream::connect(("127.0.0.1", server.peer().port())).await.unwrap();
        drop(copy_bidirectional(&mut near, &mut far).await);
    };
    tokio::select! {
        exchanged = exchange(&connector, &server) => drop(exchanged.unwrap()),
        () = forward => panic!("the tunnel has ended first"),
    }
}
