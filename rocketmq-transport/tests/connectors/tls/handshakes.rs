//! Handshakes that succeed, and each way to fail.

use std::{future::Future, time::Duration};

use rocketmq_transport::{
    Certainty, ErrorChain, Peer, Stage, TlsConfig, TlsConnector, TlsErrorKind, TransportError,
    test_support::{Authority, Issued, Network, steady_clock},
};
use rustls::HandshakeKind;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use super::{PATIENCE, call, connector, exchange, server::Server, transport, trusting};

/// The TLS error that a request has failed with. The request was not sent.
pub(crate) fn tls_error(error: &TransportError) -> TlsErrorKind {
    assert_eq!((error.stage(), error.certainty()), (Stage::Connect, Certainty::NotSent), "{error}");
    let tls = error.kind().tls_error().unwrap_or_else(|| panic!("no TLS error: {error}"));
    let address = tls.remote().expect("the address of a socket").to_string();
    assert!(ErrorChain::new(error).to_string().contains(&format!("with {address} failed: {}", tls.kind())));
    assert_eq!(error.kind().is_permanent(), tls.kind().is_permanent());
    tls.kind()
}

/// Makes a call that fails in the handshake.
async fn failure(config: TlsConfig, peer: &Peer, server: impl Future) -> TlsErrorKind {
    let transport = transport(&connector(config));
    let (called, _) = tokio::join!(call(&transport, peer, PATIENCE), server);
    tls_error(&called.expect_err("a failed handshake"))
}

#[tokio::test]
async fn a_later_connection_resumes_the_session() {
    let authority = Authority::new();
    let server = Server::start(&authority).await;
    let connector = connector(trusting(&authority));
    for expected in [HandshakeKind::Full, HandshakeKind::Resumed] {
        let stream = exchange(&connector, &server).await.unwrap();
        assert_eq!(stream.get_ref().1.handshake_kind(), Some(expected));
    }
}

#[tokio::test]
async fn each_invalid_certificate_of_a_server_is_an_error_of_its_own() {
    let (authority, other) = (Authority::new(), Authority::new());
    for (issued, config, expected) in [
        (authority.issue(&["localhost"]), trusting(&other), TlsErrorKind::UnknownIssuer),
        (authority.issue(&["localhost"]), TlsConfig::new(), TlsErrorKind::UnknownIssuer),
        (authority.issue(&["elsewhere"]), trusting(&authority), TlsErrorKind::WrongName),
        (authority.issue_until(&["localhost"], 2_000), trusting(&authority), TlsErrorKind::Expired),
    ] {
        let server = Server::with(&issued, None).await;
        assert_eq!(failure(config, &server.peer(), server.accept()).await, expected);
    }
}

#[tokio::test]
async fn the_expected_name_can_be_set_and_every_certificate_be_accepted() {
    let authority = Authority::new();
    let server = Server::with(&authority.issue(&["elsewhere"]), None).await;
    for config in [trusting(&authority).server_name("elsewhere"), TlsConfig::new().accept_any_certificate()] {
        exchange(&connector(config), &server).await.unwrap();
    }
}

#[tokio::test]
async fn a_missing_or_refused_client_certificate_fails_before_the_first_request() {
    steady_clock();
    let (authority, other) = (Authority::new(), Authority::new());
    let server = Server::with(&authority.issue(&["localhost"]), Some(&authority)).await;
    let name = server.peer();
    let with = |issued: Issued| trusting(&authority).client_certificate(issued.certificate, issued.key);
    for config in [trusting(&authority), with(other.issue(&["client"]))] {
        assert_eq!(failure(config, &name, server.accept()).await, TlsErrorKind::ClientCertificate);
    }

    exchange(&connector(with(authority.issue(&["client"]))), &server).await.unwrap();
}

#[tokio::test]
async fn a_port_without_tls_is_an_error_that_says_so() {
    steady_clock();
    let authority = Authority::new();
    let http = |mut stream: TcpStream| async move {
        let _ = stream.read(&mut [0; 1_000]).await;
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        stream
    };
    let closing = |mut stream: TcpStream| async move {
        let _ = stream.read(&mut [0; 1_000]).await;
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let name: Peer = format!("localhost:{}", listener.local_addr().unwrap().port()).parse().unwrap();
    let server = async { http(listener.accept().await.unwrap().0).await };
    assert_eq!(failure(trusting(&authority), &name, server).await, TlsErrorKind::NotTls);
    let server = async { closing(listener.accept().await.unwrap().0).await };
    assert_eq!(failure(trusting(&authority), &name, server).await, TlsErrorKind::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_handshake_without_a_response_ends_at_the_deadline() {
    let authority = Authority::new();
    let mut network = Network::new(64 << 10);
    let connector = TlsConnector::new(trusting(&authority), network.connector()).unwrap();
    let transport = transport(&connector);
    let name = "localhost:10911".parse().unwrap();
    let budget = Duration::from_millis(100);
    let (called, _silent) = tokio::join!(call(&transport, &name, budget), network.accept());
    let error = called.unwrap_err();
    assert_eq!((error.stage(), error.certainty()), (Stage::Connect, Certainty::NotSent));
    assert_eq!(error.elapsed(), budget);
    let text = ErrorChain::new(&error).to_string();
    assert!(text.contains("the TLS handshake is not complete"), "{text}");
}
