//! Cuts an encrypted stream, from the first byte of its handshake on.

use std::io::{Read as _, Write as _};

use rocketmq_transport::{
    Stream, TlsConfig, TlsConnector, Transport, WriteReport,
    test_support::{Authority, TlsServer},
};
use rustls::ServerConnection;

use crate::{
    exchange::{
        ExchangeResult, Once, PeerResponse, SETTLING_TURNS, config, decoded, number, response, start_calls,
    },
    stream::{Cut, PeerStream, ReportedBytes, Slices, stream},
};

/// The end of a peer that accepts TLS.
struct EncryptedPeer {
    far: PeerStream,
    tls: ServerConnection,
    /// The number of bytes that were decrypted, and their plain text.
    read: usize,
    received: Vec<u8>,
}

impl EncryptedPeer {
    /// Runs all tasks until they wait, and decrypts what they send.
    async fn settle(&mut self) {
        for _ in 0..SETTLING_TURNS {
            self.exchange();
            tokio::task::yield_now().await;
        }
    }

    /// Decrypts what has arrived, and continues the handshake.
    fn exchange(&mut self) {
        let arrived = self.far.received();
        let mut rest = &arrived[self.read..];
        while !rest.is_empty() {
            self.tls.read_tls(&mut rest).expect("bytes in memory");
            self.tls.process_new_packets().expect("valid records");
            // An error means that there is no more plain text yet.
            let _ = self.tls.reader().read_to_end(&mut self.received);
        }
        self.read = arrived.len();
        let handshake = self.encrypted();
        if !handshake.is_empty() {
            self.far.send(&handshake);
        }
    }

    /// The bytes that TLS has to send.
    fn encrypted(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        while self.tls.wants_write() {
            self.tls.write_tls(&mut bytes).expect("a buffer in memory");
        }
        bytes
    }

    /// The encrypted responses to all requests so far, each with the number of its request and the position
    /// of its end.
    fn responses(&mut self) -> (Vec<u8>, Vec<(usize, usize)>) {
        let (mut bytes, mut ends) = (Vec::new(), Vec::new());
        for request in decoded(&self.received) {
            self.tls.writer().write_all(&response(&request)).expect("a small response");
            bytes.extend(self.encrypted());
            ends.push((number(&request), bytes.len()));
        }
        (bytes, ends)
    }
}

/// Makes three calls on an encrypted stream that accepts `allowance` bytes, those of the handshake included,
/// and is then cut. Returns also the number of bytes that the peer has received, and that of the responses.
async fn exchange(
    server: &TlsServer,
    bodies: [usize; 3],
    allowance: usize,
    plan: PeerResponse,
    cut: Cut,
) -> (ExchangeResult, usize, usize) {
    let (near, far) = stream(ReportedBytes::Exactly, Slices::All, allowance);
    let any = TlsConfig::new().accept_any_certificate();
    let connector = TlsConnector::new(any, Once::new(Stream::new(near, WriteReport::Exact)));
    let connector = std::sync::Arc::new(connector.expect("settings without files"));
    let transport = Transport::builder(config()).connector(connector).build();
    let transport = transport.expect("default settings are in range");
    let mut peer = EncryptedPeer { far, tls: server.connection(), read: 0, received: Vec::new() };
    let calls = start_calls(&transport, bodies);
    peer.settle().await;
    let (responses, ends) = peer.responses();
    let sent = match plan {
        PeerResponse::Decoded => responses.len(),
        PeerResponse::Bytes(bytes) => bytes,
    };
    peer.far.send_and_cut(&responses[..sent], cut);
    let mut ended = Vec::new();
    for call in calls {
        ended.push(call.await.expect("no call panics"));
    }
    peer.settle().await;
    assert!(transport.usage().is_idle(), "{:?}", transport.usage());
    let mut result = ExchangeResult {
        calls: ended.try_into().expect("three calls"),
        decoded: [false; 3],
        responded: [false; 3],
    };
    decoded(&peer.received).iter().for_each(|request| result.decoded[number(request)] = true);
    ends.iter().for_each(|(number, end)| result.responded[*number] = *end <= sent);
    (result, peer.read, responses.len())
}

fn server() -> TlsServer {
    TlsServer::new(&Authority::new().issue(&["broker"]), None)
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn not_sent_is_true_for_cuts_of_the_encrypted_requests_and_their_handshake() {
    let server = server();
    for (bodies, step) in [([1, 40, 90], 11), ([5 << 10, 20 << 10, 300 << 10], 32_767)] {
        let (_, requests, _) =
            exchange(&server, bodies, usize::MAX, PeerResponse::Bytes(0), Cut::Closed).await;
        let mut not_sent = 0;
        for (first, cut) in Cut::NOTICED_BY_READS.into_iter().enumerate() {
            for accepted in (first..requests).step_by(step).chain(requests - 2..=requests) {
                let plan = if first % 2 == 0 { PeerResponse::Decoded } else { PeerResponse::Bytes(0) };
                let (ended, ..) = exchange(&server, bodies, accepted, plan, cut).await;
                ended.check();
                not_sent += ended.count_not_sent();
            }
        }
        assert!(not_sent > 0, "every call was unknown");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cut_of_the_encrypted_responses_fails_no_call_whose_response_is_complete() {
    let (server, bodies) = (server(), [1, 40, 90]);
    let (_, _, responses) = exchange(&server, bodies, usize::MAX, PeerResponse::Decoded, Cut::Closed).await;
    for (first, cut) in Cut::NOTICED_BY_READS.into_iter().enumerate() {
        for delivered in (first..=responses).step_by(11).chain([responses]) {
            let plan = PeerResponse::Bytes(delivered);
            let (ended, ..) = exchange(&server, bodies, usize::MAX, plan, cut).await;
            ended.check();
            assert_eq!(ended.decoded, [true; 3]);
        }
    }
}
