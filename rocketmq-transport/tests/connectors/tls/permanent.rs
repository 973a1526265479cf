//! Handshakes that fail until a certificate is changed.

use std::{fs, net::SocketAddr, sync::Arc, time::Duration};

use rocketmq_transport::{
    Peer, Resolver, Resolving, TcpConnector, TlsConfig, TlsConnector, TlsErrorKind, Transport,
    test_support::{Authority, Network, ScriptedPeer, TlsServer, steady_clock},
};
use tokio::{net::TcpListener, time::sleep};

use super::{PATIENCE, call, connector, handshakes::tls_error, server::Server, transport, trusting};

/// Accepts every connection with the certificate that `current` has at that time, and responds to one request
/// on each.
fn serve(
    mut network: Network,
    authority: Arc<Authority>,
    current: tokio::sync::watch::Receiver<&'static str>,
) {
    tokio::spawn(async move {
        loop {
            let pipe = network.accept().await;
            let name = pipe.name().clone();
            let tls = TlsServer::new(&authority.issue(&[*current.borrow()]), None);
            if let Ok(stream) = tls.accept(pipe.into_stream()).await {
                let mut peer = ScriptedPeer::at(name, stream);
                let request = peer.expect_code(10).await;
                peer.respond(&request).await;
            }
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_wrong_certificate_fails_each_call_at_once_with_few_dials_until_it_is_replaced() {
    // For the jitter of backoffs.
    fastrand::seed(1);
    let (authority, network) = (Arc::new(Authority::new()), Network::new(64 << 10));
    let (certificate, current) = tokio::sync::watch::channel("elsewhere");
    let transport = transport(&TlsConnector::new(trusting(&authority), network.connector()).unwrap());
    let peer = "broker:10911".parse().unwrap();
    serve(network, Arc::clone(&authority), current);
    let mut failed_dials = 0;
    for _ in 0..60 {
        let error = call(&transport, &peer, PATIENCE).await.unwrap_err();
        assert!(error.kind().is_permanent() && error.elapsed() < Duration::from_millis(100), "{error}");
        failed_dials += u32::from(error.code_id() == "RMQ-T06");
        sleep(Duration::from_secs(1)).await;
    }
    // Each pause takes 2.5 to 5 s.
    assert!((12..=24).contains(&failed_dials), "{failed_dials}");
    certificate.send("broker").unwrap();
    sleep(Duration::from_secs(5)).await;
    call(&transport, &peer, PATIENCE).await.unwrap();
}

#[tokio::test]
async fn a_changed_file_ends_the_pause_after_a_failed_handshake() {
    let (authority, other) = (Authority::new(), Authority::new());
    let server = Server::start(&authority).await;
    let (name, root) = (server.peer(), other.file("current.pem"));
    fs::copy(other.root(), &root).unwrap();
    let transport = transport(&connector(TlsConfig::new().root_certificates(&root)));
    let (called, _) = tokio::join!(call(&transport, &name, PATIENCE), server.accept());
    assert_eq!(tls_error(&called.unwrap_err()), TlsErrorKind::UnknownIssuer);
    assert_eq!(call(&transport, &name, PATIENCE).await.unwrap_err().code_id(), "RMQ-T07");

    fs::write(&root, [fs::read(other.root()).unwrap(), fs::read(authority.root()).unwrap()].concat())
        .unwrap();
    let respond = async {
        let mut peer = server.accept().await.unwrap();
        let request = peer.expect_code(10).await;
        peer.respond(&request).await;
        peer
    };
    let (called, _peer) = tokio::join!(call(&transport, &name, PATIENCE), respond);
    called.unwrap();
}

/// Resolves every name to the same addresses.
#[derive(Debug)]
struct Addresses([SocketAddr; 2]);

impl Resolver for Addresses {
    fn resolve<'a>(&'a self, _: &'a Peer) -> Resolving<'a> {
        Box::pin(async { Ok(self.0.to_vec()) })
    }
}

#[tokio::test]
async fn the_dial_after_a_failed_handshake_starts_with_another_address() {
    steady_clock();
    let authority = Authority::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other = TcpListener::bind("127.0.0.2:0").await.unwrap();
    let tls = TlsServer::new(&authority.issue(&["broker"]), None);
    let addresses = [&listener, &other].map(|listener| listener.local_addr().unwrap());
    let tcp = TcpConnector::with_resolver(Arc::new(Addresses(addresses)));
    let transport: Transport = transport(&TlsConnector::new(trusting(&authority), Arc::new(tcp)).unwrap());
    let peer: Peer = "broker:10911".parse().unwrap();

    // The first address belongs to something that accepts connections and closes them.
    let close = async { drop(listener.accept().await.unwrap()) };
    let (called, ()) = tokio::join!(call(&transport, &peer, PATIENCE), close);
    assert_eq!(tls_error(&called.unwrap_err()), TlsErrorKind::Closed);
    let respond = async {
        let (stream, _) = other.accept().await.unwrap();
        let mut peer = ScriptedPeer::at(peer.clone(), tls.accept(stream).await.unwrap());
        let request = peer.expect_code(10).await;
        peer.respond(&request).await;
        peer
    };
    let again = async {
        sleep(Duration::from_millis(150)).await;
        call(&transport, &peer, PATIENCE).await
    };
    let (called, _peer) = tokio::join!(again, respond);
    called.unwrap();
}
