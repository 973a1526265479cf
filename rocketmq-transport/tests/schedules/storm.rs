//! 64 connections with a thousand callers each, through proxies that delay, stall, cut and forget
//! connections, in paused time.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use allocation_counter::measure;
use bytes::{Bytes, BytesMut};
use fastrand::Rng;
use rocketmq_transport::{
    Certainty, Code, Connector, EncodeOptions, FrameLimits, Peer, Request, Response, TlsConfig, TlsConnector,
    Transport, TransportConfig, decode_frame,
    test_support::{Authority, Network, PipeEnd, TlsServer},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split},
    runtime::Builder,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use crate::rng::Choose as _;

#[test]
#[ignore = "long: tests/run has it"]
fn nothing_is_left_of_64_connections_with_a_thousand_requests_each_in_a_storm() {
    assert_nothing_is_left(1, None);
}

#[test]
#[ignore = "long: tests/run has it"]
fn nothing_is_left_of_64_encrypted_connections_with_a_thousand_requests_each_in_a_storm() {
    let authority = Authority::new();
    let server = TlsServer::new(&authority.issue(&["broker.example"]), None);
    let config = TlsConfig::new().root_certificates(authority.root()).server_name("broker.example");
    assert_nothing_is_left(2, Some((config, server)));
}

fn assert_nothing_is_left(seed: u64, tls: Option<(TlsConfig, TlsServer)>) {
    let mut left = None;
    let memory = measure(|| {
        let runtime =
            Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        let (transport, connections) = runtime.block_on(storm(seed, tls));
        left = Some((runtime, transport, connections));
    });
    let (runtime, transport, connections) = left.expect("it was measured");
    let usage = transport.usage();
    assert!(usage.is_idle() && usage.peers.is_empty(), "{usage:?}");
    assert_eq!(runtime.metrics().num_alive_tasks(), 0);
    assert!(memory.count_current < connections, "{connections} connections, {memory:?}");
    // The runtime keeps the capacity of its queue, which had the tasks of all callers at once.
    assert!(memory.bytes_current < 16 * CALLERS.cast_signed(), "{memory:?}");
}

/// The requests of a storm. Each has a number.
#[derive(Debug, Default)]
struct Requests {
    answered: u64,
    /// Those that a server has received.
    received: HashSet<u64>,
    /// Those that failed and were not sent, as their errors say.
    not_sent: HashSet<u64>,
    /// The number of those that failed otherwise.
    unknown: u64,
}

impl Requests {
    fn check(&self) {
        let Self { answered, received, not_sent, unknown } = self;
        assert!(*answered > CALLERS / 4 && *unknown > 0 && !not_sent.is_empty());
        let wrong = Vec::from_iter(not_sent.intersection(received));
        assert!(wrong.is_empty(), "received, although their errors say that they were not sent: {wrong:?}");
    }
}

type SharedRequests = Arc<Mutex<Requests>>;

/// Makes calls to 64 peers, and waits until nothing is left of them. Returns also the number of connections.
async fn storm(seed: u64, tls: Option<(TlsConfig, TlsServer)>) -> (Transport, i64) {
    // For the jitter of backoffs.
    fastrand::seed(seed);
    let network = Network::new(PIPE);
    let (connector, server): (Arc<dyn Connector>, _) = match tls {
        None => (network.connector(), None),
        Some((config, server)) => {
            let connector = TlsConnector::new(config, network.connector()).expect("files that can be used");
            (Arc::new(connector), Some(server))
        }
    };
    let transport = Transport::builder(TransportConfig::default()).connector(connector).build();
    let transport = transport.expect("valid settings");
    let requests = SharedRequests::default();
    let peers = tokio::spawn(serve_all(network, server, Arc::clone(&requests), Rng::with_seed(seed)));
    let mut calls = JoinSet::new();
    for caller in 0..CALLERS {
        calls.spawn(call_repeatedly(transport.clone(), caller, seed, Arc::clone(&requests)));
    }
    sleep(ms(2_000)).await;
    let in_flight = transport.usage().client.requests;
    assert!(in_flight > CALLERS * 3 / 4, "{in_flight} requests are in flight");
    calls.join_all().await;
    // The tombstones of abandoned requests expire, the connections become idle, and the channels are removed.
    sleep(ms(600_000)).await;
    let connections = peers.await.expect("no peer panics");
    lock(&requests).check();
    (transport, connections)
}

/// Makes one call after the other. The last ones end after about a minute.
async fn call_repeatedly(transport: Transport, caller: u64, seed: u64, requests: SharedRequests) {
    let peer: Peer = format!("broker-{}.example:10911", caller % 64).parse().expect("an address");
    let (began, mut rng) = (Instant::now(), Rng::with_seed(seed << 32 | caller));
    for number in (caller << 32).. {
        if began.elapsed() >= ms(25_000) {
            return;
        }
        let body = Bytes::copy_from_slice(&number.to_be_bytes());
        let request = Request { code: Code(310), header: &(), body };
        let called = transport.call(&peer, request, ms(rng.u64(5_000..40_000))).await;
        let certainty = called.map(drop).map_err(|error| error.certainty());
        {
            let mut requests = lock(&requests);
            match certainty {
                Ok(()) => requests.answered += 1,
                Err(Certainty::Unknown) => requests.unknown += 1,
                Err(Certainty::NotSent | Certainty::Refused) => _ = requests.not_sent.insert(number),
            }
        }
        if certainty.is_err() {
            sleep(ms(rng.u64(500..2_000))).await;
        }
    }
}

/// Accepts connections until there was none for two minutes, and waits for their end. Returns their number.
async fn serve_all(
    mut network: Network,
    tls: Option<TlsServer>,
    requests: SharedRequests,
    mut rng: Rng,
) -> i64 {
    let (mut connections, mut count) = (JoinSet::new(), 0);
    while let Ok(peer) = timeout(ms(120_000), network.accept()).await {
        count += 1;
        let (near, far) = PipeEnd::pair(PIPE);
        let [ours, theirs] = [(); 2].map(|()| rng.fork());
        connections.spawn(relay(peer.into_stream(), near, ours));
        connections.spawn(accept(far, tls.clone(), Arc::clone(&requests), theirs));
    }
    connections.join_all().await;
    count
}

/// Relays a connection, until one side ends it or the proxy does.
async fn relay(mut client: PipeEnd, mut server: PipeEnd, mut rng: Rng) {
    let [requests, responses] = [(); 2].map(|()| rng.fork());
    let ended = {
        let ((from_client, to_client), (from_server, to_server)) = (split(&mut client), split(&mut server));
        tokio::select! {
            ended = forward(from_client, to_server, requests) => ended,
            ended = forward(from_server, to_client, responses) => ended,
        }
    };
    if ended == Relayed::Forgotten {
        // Longer than a transport waits for anything.
        sleep(ms(300_000)).await;
    }
}

/// How the relay of a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Relayed {
    Closed,
    /// Nothing is forwarded any more, and neither side is told.
    Forgotten,
}

/// Forwards one direction of a connection. Its end can be within a frame, a TLS record or a handshake.
async fn forward(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, mut rng: Rng) -> Relayed {
    let mut bytes = BytesMut::new();
    loop {
        // A delay, or a stall that is longer than many deadlines.
        let longest = if rng.one_in(20) { 20_000 } else { 300 };
        sleep(ms(rng.u64(0..longest))).await;
        bytes.reserve(PIPE);
        let read = from.read_buf(&mut bytes).await.unwrap_or(0);
        let is_last = read == 0 || rng.one_in(40);
        let forwarded = if is_last { rng.usize(..=read) } else { read };
        if to.write_all(&bytes[..forwarded]).await.is_err() || is_last {
            return if read == 0 {
                Relayed::Closed
            } else {
                rng.pick(&[Relayed::Closed, Relayed::Forgotten])
            };
        }
        bytes.clear();
    }
}

async fn accept(stream: PipeEnd, tls: Option<TlsServer>, requests: SharedRequests, rng: Rng) {
    match tls {
        None => serve(stream, requests, rng).await,
        Some(tls) => {
            if let Ok(stream) = tls.accept(stream).await {
                serve(stream, requests, rng).await;
            }
        }
    }
}

/// Responds late, and to most requests of a connection, until it ends.
async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, log: SharedRequests, mut rng: Rng) {
    let (mut requests, limits) = (BytesMut::new(), FrameLimits::default());
    while stream.read_buf(&mut requests).await.is_ok_and(|read| read > 0) {
        let mut responses = Vec::new();
        while let Some(request) = decode_frame(&mut requests, &limits).expect("valid frames") {
            let number = u64::from_be_bytes(request.body()[..8].try_into().expect("eight bytes"));
            lock(&log).received.insert(number);
            if number % 50 != 0 {
                let response =
                    Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() };
                let frame = response.encode(request.opaque(), EncodeOptions::default(), &limits);
                responses.extend(frame.expect("a small response"));
            }
        }
        sleep(ms(rng.u64(2_000..15_000))).await;
        if stream.write_all(&responses).await.is_err() || stream.flush().await.is_err() {
            return;
        }
        requests.reserve(PIPE);
    }
}

fn lock(requests: &SharedRequests) -> MutexGuard<'_, Requests> {
    requests.lock().expect("nothing panics under the lock")
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A thousand for each connection.
const CALLERS: u64 = 64_000;
/// More than a thousand requests.
const PIPE: usize = 256 << 10;
