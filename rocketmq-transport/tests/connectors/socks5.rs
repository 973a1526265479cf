//! Connections through SOCKS5 proxies.

use std::{error::Error, io, sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{
    Certainty, Code, Completed, Connector, ErrorChain, Peer, Request, RequestDeadline, Socks5Connector,
    Socks5Error, Socks5ErrorKind, Socks5Proxy, Stage, TcpConnector, Transport, TransportConfig,
    TransportError,
    test_support::{Dialing, Network, PipeEnd, ScriptedPeer, serve_socks5, steady_clock},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

const BUDGET: Duration = Duration::from_secs(1);
/// Longer than any exchange over real sockets takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);
const PROXY: &str = "proxy:1080";

/// A transport that connects to all peers through `proxy`.
fn transport(proxy: &str, connector: Arc<dyn Connector>) -> Transport {
    let connector = Socks5Connector::new(connector)
        .through(proxy.parse().expect("valid text"), "*".parse().expect("valid text"));
    with_connector(connector)
}

fn with_connector(connector: Socks5Connector) -> Transport {
    Transport::builder(TransportConfig::default())
        .connector(Arc::new(connector))
        .build()
        .expect("valid settings")
}

async fn call(transport: &Transport, peer: &str) -> Result<Completed, TransportError> {
    call_within(BUDGET, transport, peer).await
}

async fn call_within(
    budget: Duration,
    transport: &Transport,
    peer: &str,
) -> Result<Completed, TransportError> {
    let request = Request { code: Code(10), header: &(), body: Bytes::from_static(b"body") };
    transport.call(&peer.parse().expect("valid text"), request, RequestDeadline::after(budget)).await
}

/// The error of the proxy that a request has failed with, and its text. The request was not sent.
fn proxy_error(error: &TransportError) -> (Socks5ErrorKind, String) {
    assert_eq!((error.stage(), error.certainty()), (Stage::Connect, Certainty::NotSent), "{error}");
    let mut cause: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = cause {
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        if let Some(failed) = inner.and_then(|inner| inner.downcast_ref::<Socks5Error>()) {
            return (failed.kind(), failed.to_string());
        }
        cause = error.source();
    }
    panic!("no error of a proxy: {}", ErrorChain::new(error))
}

/// Makes a call through a proxy that behaves as `serve` does. Returns how it fails.
async fn failure(proxy: &str, serve: impl AsyncFnOnce(&mut PipeEnd)) -> (Socks5ErrorKind, String) {
    let mut network = Network::new(64 << 10);
    let transport = transport(proxy, network.connector());
    let proxy = async {
        let mut stream = network.accept().await.into_stream();
        serve(&mut stream).await;
        stream
    };
    let (called, _stream) = tokio::join!(call(&transport, "broker:10911"), proxy);
    proxy_error(&called.expect_err("a refusal"))
}

#[tokio::test(start_paused = true)]
async fn the_proxy_gets_the_name_or_the_address_of_the_peer_and_then_its_requests() {
    for peer in ["broker.internal:10911", "172.17.0.3:10911", "[fd00::3]:10911"] {
        let mut network = Network::new(64 << 10);
        let transport = transport(PROXY, network.connector());
        let proxy = async {
            let accepted = network.accept().await;
            assert_eq!(accepted.name().as_str(), PROXY);
            let mut stream = accepted.into_stream();
            assert_eq!(serve_socks5(&mut stream, None, 0).await.unwrap(), peer);
            let mut broker = ScriptedPeer::at(peer.parse().unwrap(), stream);
            let request = broker.expect_code(10).await;
            broker.respond(&request).await;
            broker
        };
        let (called, _broker) = tokio::join!(call(&transport, peer), proxy);
        called.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn each_refusal_of_a_proxy_is_an_error_of_its_own() {
    for (reply, kind, text) in [
        (1, Socks5ErrorKind::GeneralFailure, "reports a general failure"),
        (2, Socks5ErrorKind::NotAllowed, "does not allow connections to the peer"),
        (3, Socks5ErrorKind::NetworkUnreachable, "cannot reach the network of the peer"),
        (4, Socks5ErrorKind::HostUnreachable, "cannot reach the host of the peer"),
        (5, Socks5ErrorKind::ConnectionRefused, "was refused by the peer"),
        (6, Socks5ErrorKind::TtlExpired, "cannot reach the peer before the TTL expires"),
        (7, Socks5ErrorKind::CommandNotSupported, "does not support connections"),
        (8, Socks5ErrorKind::AddressTypeNotSupported, "does not support the peer's address type"),
        (9, Socks5ErrorKind::NotSocks5, "sent a response that is not valid SOCKS5"),
    ] {
        let failed = failure(PROXY, async |stream| drop(serve_socks5(stream, None, reply).await)).await;
        assert_eq!(failed, (kind, format!("the SOCKS5 proxy proxy:1080 {text}")));
    }
}

#[tokio::test(start_paused = true)]
async fn credentials_are_checked_by_the_proxy_and_are_in_no_error() {
    for (proxy, kind) in [
        (PROXY, Socks5ErrorKind::CredentialsRequired),
        ("user:secret@proxy:1080", Socks5ErrorKind::WrongCredentials),
        ("other:password@proxy:1080", Socks5ErrorKind::WrongCredentials),
        // The proxy accepts the credentials, and then refuses the connection.
        ("user:password@proxy:1080", Socks5ErrorKind::ConnectionRefused),
    ] {
        let serve =
            async |stream: &mut PipeEnd| drop(serve_socks5(stream, Some(("user", "password")), 5).await);
        let (failed, text) = failure(proxy, serve).await;
        assert_eq!(failed, kind);
        assert!(!text.contains("secret") && !text.contains("user:"), "{text}");
    }
    let refuse = async |stream: &mut PipeEnd| stream.write_all(&[5, 0xff]).await.unwrap();
    let (failed, _) = failure("user:password@proxy:1080", refuse).await;
    assert_eq!(failed, Socks5ErrorKind::AuthenticationNotSupported);
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_responds_with_garbage_or_not_at_all_is_named_in_the_error() {
    for (response, kind) in [
        (&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], Socks5ErrorKind::NotSocks5),
        (&[5, 7], Socks5ErrorKind::NotSocks5),
        (&[5, 0, 4, 0, 0, 1], Socks5ErrorKind::NotSocks5),
        (&[5, 0, 5, 0, 0, 9], Socks5ErrorKind::NotSocks5),
        (&[5, 0, 5, 0, 0, 3, 2, 0xff, 0xff, 0, 0], Socks5ErrorKind::NotSocks5),
        (&[], Socks5ErrorKind::Closed),
        (&[5, 0, 5, 0, 0, 1], Socks5ErrorKind::Closed),
    ] {
        let serve = async |stream: &mut PipeEnd| {
            stream.write_all(response).await.unwrap();
            stream.shutdown().await.unwrap();
        };
        assert_eq!(failure(PROXY, serve).await.0, kind, "{response:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_proxy_fails_the_dial_at_its_limit_and_is_the_progress_before() {
    let mut network = Network::new(64 << 10);
    let mut config = TransportConfig::default();
    config.connect_timeout = BUDGET / 2;
    let connector = Socks5Connector::new(network.connector());
    let connector = connector.through(PROXY.parse().unwrap(), "*".parse().unwrap());
    let transport = Transport::builder(config).connector(Arc::new(connector)).build().unwrap();
    let (called, _silent) = tokio::join!(call(&transport, "broker:10911"), network.accept());
    let error = called.unwrap_err();
    assert_eq!(error.elapsed(), BUDGET / 2);
    let text = "the SOCKS5 proxy proxy:1080 did not respond in time: 500 ms";
    assert_eq!(proxy_error(&error), (Socks5ErrorKind::TimedOut, text.to_owned()));

    let transport = self::transport(PROXY, network.connector());
    let (called, _silent) = tokio::join!(call(&transport, "broker:10911"), network.accept());
    let text = ErrorChain::new(&called.unwrap_err()).to_string();
    assert!(text.contains("the SOCKS5 proxy proxy:1080 has not connected to the peer yet"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_cannot_be_reached_is_not_taken_for_the_peer() {
    let network = Network::new(64 << 10);
    network.set_dialing(Dialing::Refuse(io::ErrorKind::ConnectionRefused));
    let error = call(&transport(PROXY, network.connector()), "broker:10911").await.unwrap_err();
    let text = "the SOCKS5 proxy proxy:1080 cannot be reached: connection refused";
    assert_eq!(proxy_error(&error), (Socks5ErrorKind::Unreachable, text.to_owned()));
}

#[tokio::test(start_paused = true)]
async fn the_first_rule_for_a_peer_decides_which_proxy_is_used() {
    let mut network = Network::new(64 << 10);
    let proxy = |peer: &str| Socks5Proxy::new(peer.parse().unwrap());
    let connector = Socks5Connector::new(network.connector())
        .directly("10.1.0.0/16".parse().unwrap())
        .through(proxy("one:1080"), "10.0.0.0/8".parse().unwrap())
        .through(proxy("two:1080"), "*.internal".parse().unwrap())
        .through(proxy("three:1080"), "10.2.0.0/16".parse().unwrap());
    let transport = with_connector(connector);
    for (peer, dialled) in [
        ("10.1.0.1:1", "10.1.0.1:1"),
        ("10.2.0.1:1", "one:1080"),
        ("a.internal:1", "two:1080"),
        ("a.example:1", "a.example:1"),
    ] {
        let accept = async { network.accept().await.name().to_string() };
        let (_, accepted) = tokio::join!(call(&transport, peer), accept);
        assert_eq!(accepted, dialled, "{peer}");
    }
}

#[tokio::test]
async fn a_tunnel_over_real_sockets_works_on_both_loopback_addresses() {
    steady_clock();
    for address in ["127.0.0.1:0", "[::1]:0"] {
        let listener = TcpListener::bind(address).await.unwrap();
        let proxy = Peer::from(listener.local_addr().unwrap());
        let transport = transport(&format!("user:password@{proxy}"), Arc::new(TcpConnector::new()));
        let serving = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let wanted = serve_socks5(&mut stream, Some(("user", "password")), 0).await.unwrap();
            let mut broker = ScriptedPeer::at(wanted.parse().unwrap(), stream);
            let request = broker.expect_code(10).await;
            broker.respond(&request).await;
            let mut stream = broker.into_stream();
            drop(stream.read(&mut [0]).await);
            wanted
        };
        let calling = async {
            let called = call_within(PATIENCE, &transport, "broker.internal:10911").await;
            transport.close(Duration::ZERO).await;
            called.unwrap();
        };
        let (wanted, ()) = tokio::join!(serving, calling);
        assert_eq!(wanted, "broker.internal:10911");
    }
}
