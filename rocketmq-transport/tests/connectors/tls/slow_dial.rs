//! A handshake that takes most of the time of its dial.

use std::time::Duration;

use bytes::Bytes;
use rocketmq_transport::{
    Code, Request, TlsConfig, TlsConnector, Transport, TransportConfig,
    test_support::{Authority, Network, TlsServer},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::sleep,
};

/// The server asks for a certificate, and sends no session ticket that would show its check.
#[tokio::test(start_paused = true)]
async fn the_wait_for_the_check_of_a_client_certificate_does_not_fail_a_slow_dial() {
    let (authority, mut network) = (Authority::new(), Network::new(64 << 10));
    let config = TlsConfig::new().root_certificates(authority.root());
    let connector = std::sync::Arc::new(TlsConnector::new(config, network.connector()).unwrap());
    let transport = Transport::builder(TransportConfig::default()).connector(connector).build().unwrap();
    let server = async {
        let mut stream = network.accept().await.into_stream();
        let mut tls = TlsServer::new(&authority.issue(&["localhost"]), Some(&authority)).connection();
        let (mut hello, mut response) = (Vec::with_capacity(4_096), Vec::new());
        stream.read_buf(&mut hello).await.unwrap();
        tls.read_tls(&mut &hello[..]).unwrap();
        tls.process_new_packets().unwrap();
        tls.write_tls(&mut response).unwrap();
        sleep(Duration::from_secs(2)).await;
        stream.write_all(&response).await.unwrap();
        stream
    };
    let peer = "localhost:1".parse().unwrap();
    let request = Request { code: Code(10), header: &(), body: Bytes::new() };
    let (written, _stream) = tokio::join!(transport.oneway(&peer, request, Duration::from_secs(9)), server);
    written.unwrap();
}
