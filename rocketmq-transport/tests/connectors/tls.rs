//! Connections over TLS, with real sockets.

mod configuration;
mod connections;
mod handshakes;
mod permanent;
mod proxied;
mod server;
mod slow_dial;
mod unusual_peers;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{
    Code, Completed, Peer, Request, RequestDeadline, Resolver, Resolving, TcpConnector, TlsConfig,
    TlsConnector, Transport, TransportConfig, TransportError, test_support::Authority,
};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use self::server::Server;

/// Longer than any exchange takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// Settings that trust `authority`.
fn trusting(authority: &Authority) -> TlsConfig {
    TlsConfig::new().root_certificates(authority.root())
}

fn connector(config: TlsConfig) -> TlsConnector {
    let tcp = TcpConnector::with_resolver(Arc::new(Loopback));
    TlsConnector::new(config, Arc::new(tcp)).expect("valid settings")
}

/// Resolves every name to 127.0.0.1. The system may also resolve `localhost` to `::1`, where another test can
/// have the same port.
#[derive(Debug)]
struct Loopback;

impl Resolver for Loopback {
    fn resolve<'a>(&'a self, peer: &'a Peer) -> Resolving<'a> {
        Box::pin(async { Ok(vec![([127, 0, 0, 1], peer.port()).into()]) })
    }
}

/// A transport without connections.
fn transport(connector: &TlsConnector) -> Transport {
    let connector = Arc::new(connector.clone());
    Transport::builder(TransportConfig::default()).connector(connector).build().expect("valid settings")
}

/// A call on a new connection to `server`, which responds. Returns its side of the connection.
async fn exchange(connector: &TlsConnector, server: &Server) -> Result<TlsStream<TcpStream>, TransportError> {
    let (transport, peer) = (transport(connector), server.peer());
    let respond = async {
        let mut peer = server.accept().await.ok()?;
        let request = peer.expect_code(10).await;
        assert_eq!(request.body(), b"body");
        peer.respond(&request).await;
        Some(peer.into_stream())
    };
    let (called, stream) = tokio::join!(call(&transport, &peer, PATIENCE), respond);
    called.map(|_| stream.expect("a response on a connection"))
}

async fn call(transport: &Transport, peer: &Peer, budget: Duration) -> Result<Completed, TransportError> {
    let request = Request { code: Code(10), header: &(), body: Bytes::from_static(b"body") };
    transport.call(peer, request, RequestDeadline::after(budget)).await
}
