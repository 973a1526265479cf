//! TLS buffering, streams with a one-byte capacity, and closing.

use std::{
    io,
    sync::{Arc, Mutex},
};

use rocketmq_transport::{
    CloseCause, Connecting, Connector, DialOptions, Peer, Stream, TcpConnector, TlsConfig, TlsConnector,
    Transport, TransportConfig, TransportErrorKind, WriteReport,
    test_support::{Authority, PipeEnd, ScriptedPeer, TlsServer},
};
use tokio::io::{BufWriter, copy_bidirectional};

use super::{Loopback, PATIENCE, call, connector, server::Server, transport, trusting};

/// Makes a call over a connection in memory, whose other end is `far`.
async fn call_over(connector: TlsConnector, far: PipeEnd) {
    let authority = Authority::new();
    let server = TlsServer::new(&authority.issue(&["broker"]), None);
    let peer: Peer = "broker:10911".parse().expect("an address");
    let respond = async {
        let mut peer = ScriptedPeer::at(peer.clone(), server.accept(far).await.ok()?);
        let request = peer.expect_code(10).await;
        peer.respond(&request).await;
        Some(peer)
    };
    let transport = transport(&connector);
    let (called, _peer) = tokio::join!(call(&transport, &peer, PATIENCE), respond);
    called.expect("a response");
}

/// A connector with a single stream.
#[derive(Debug)]
struct Once(Mutex<Option<Stream>>);

impl Connector for Once {
    fn connect<'a>(&'a self, _: &'a Peer, _: DialOptions) -> Connecting<'a> {
        let stream = self.0.lock().expect("no dial panics").take();
        Box::pin(async { stream.ok_or_else(|| io::ErrorKind::ConnectionRefused.into()) })
    }
}

fn connector_of(stream: Stream) -> TlsConnector {
    let any = TlsConfig::new().accept_any_certificate();
    TlsConnector::new(any, Arc::new(Once(Some(stream).into()))).expect("settings without files")
}

#[tokio::test(start_paused = true)]
async fn a_handshake_in_pieces_of_one_byte_succeeds() {
    let ((near, mut relayed), (mut relay, far)) = (PipeEnd::pair(1), PipeEnd::pair(64 << 10));
    tokio::spawn(async move { copy_bidirectional(&mut relayed, &mut relay).await });
    call_over(connector_of(Stream::new(near, WriteReport::Exact)), far).await;
}

#[tokio::test(start_paused = true)]
async fn handshakes_and_requests_are_flushed() {
    let (near, far) = PipeEnd::pair(64 << 10);
    let buffering = BufWriter::with_capacity(1 << 20, near);
    call_over(connector_of(Stream::new(buffering, WriteReport::Offered)), far).await;
}

#[tokio::test]
async fn a_server_that_is_killed_has_closed_the_connection() {
    let authority = Authority::new();
    let server = Server::start(&authority).await;
    let (transport, name) = (transport(&connector(trusting(&authority))), server.peer());
    let kill = async {
        let mut peer = server.accept().await.unwrap();
        peer.expect_code(10).await;
        // Without the closing message of TLS.
        drop(peer.into_stream().into_inner());
    };
    let (called, ()) = tokio::join!(call(&transport, &name, PATIENCE), kill);
    let error = called.unwrap_err();
    assert!(
        matches!(error.kind(), TransportErrorKind::ConnectionLost(CloseCause::EndOfStream)),
        "{:?}",
        error.kind()
    );
}

#[tokio::test]
async fn the_error_for_plain_text_at_a_port_that_requires_tls_says_so() {
    let server = Server::start(&Authority::new()).await;
    let tcp = TcpConnector::with_resolver(Arc::new(Loopback));
    let transport = Transport::builder(TransportConfig::default()).connector(Arc::new(tcp));
    let (transport, name) = (transport.build().unwrap(), server.peer());
    // Brokers close such connections. A server that sends an alert is recognised by it.
    let close = async { drop(server.accept_plain().await) };
    let (called, ()) = tokio::join!(call(&transport, &name, PATIENCE), close);
    let text = called.unwrap_err().reason().to_string();
    assert!(text.contains("its port may require TLS"), "{text}");
}
