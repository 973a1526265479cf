//! Cuts TCP connections on loopback, where the system buffers data in between: with FIN, RST and half-close,
//! for a few frames and in the middle of a batch.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use rocketmq_transport::{
    Certainty, Command, Completed, Connecting, Connector, DialOptions, EncodeOptions, FrameLimits,
    HeaderEncoding, Opaque, Peer, RequestDeadline, Transport, TransportConfig, TransportError,
    TransportErrorKind, decode_frame, test_support::steady_clock,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
};

use crate::exchange::{config, number, request, response};

#[derive(Clone, Copy, Debug)]
struct CutPlan {
    cut: Cut,
    direction: Direction,
    /// The number of calls in flight, all in one batch.
    calls: usize,
    /// The number of bytes in `direction` before the cut.
    bytes: usize,
    response_policy: ResponsePolicy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cut {
    /// The peer ends its direction, and then the connection.
    Fin,
    /// The connection is reset.
    Rst,
    /// The peer ends its direction and continues to read.
    HalfClose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    /// The peer reads this many bytes of the requests, and responds to those that are complete.
    Requests,
    /// The peer sends this many bytes of the responses.
    Responses,
}

/// Whether the peer responds to the requests it has decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResponsePolicy {
    Given,
    /// Like a peer that ends between its action and its response.
    Withheld,
}

/// The result of a call, compared with the log of the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CallOutcome {
    Completed,
    NotSentAndNotDecoded,
    UnknownAndDecoded,
    UnknownAndNotDecoded,
}

#[test]
#[ignore = "long: tests/run has it"]
fn not_sent_is_true_for_cuts_of_tcp_connections() {
    let cuts = std::env::var("CUTS").map_or(1_500, |cuts| cuts.parse().expect("CUTS is a number"));
    let (began, mut counts) = (Instant::now(), BTreeMap::new());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        steady_clock();
        // Most of the time is spent on waiting until a full buffer is read.
        let at_once = (0..AT_ONCE.min(cuts)).map(|first| {
            tokio::spawn(async move {
                let listener = listen().expect("a free port");
                let mut outcomes = Vec::new();
                for plan in (first..cuts).step_by(AT_ONCE).map(CutPlan::of) {
                    let ended = exchange(&listener, plan).await.into_iter();
                    outcomes.extend(ended.map(|outcome| (plan.direction, plan.cut, plan.calls, outcome)));
                }
                outcomes
            })
        });
        for outcomes in at_once.collect::<Vec<_>>() {
            for outcome in outcomes.await.expect("no check fails") {
                *counts.entry(outcome).or_default() += 1;
            }
        }
    });
    let occurs = |wanted| counts.keys().any(|(.., outcome)| *outcome == wanted);
    assert!(
        occurs(CallOutcome::NotSentAndNotDecoded) && occurs(CallOutcome::UnknownAndDecoded),
        "{counts:?}"
    );
    report(cuts, began.elapsed(), &counts).expect("the report can be written");
}

impl CutPlan {
    /// Alternates the kinds of cuts, and distributes them over all bytes.
    fn of(number: usize) -> Self {
        let cut = [Cut::Fin, Cut::Rst, Cut::HalfClose][number % 3];
        let direction = [Direction::Requests, Direction::Responses][number / 3 % 2];
        let calls = [FEW, BATCH][number / 6 % 2];
        let all: usize = match direction {
            Direction::Requests => (0..calls).map(|number| encoded(number).len()).sum(),
            Direction::Responses => (0..calls).map(response_len).sum(),
        };
        let withheld = direction == Direction::Requests && number / 12 % 2 == 1;
        let response_policy = if withheld { ResponsePolicy::Withheld } else { ResponsePolicy::Given };
        Self { cut, direction, calls, bytes: (number / 24).wrapping_mul(STRIDE) % (all + 1), response_policy }
    }
}

async fn exchange(listener: &TcpListener, plan: CutPlan) -> Vec<CallOutcome> {
    let peer = Peer::from(listener.local_addr().expect("it listens"));
    let transport = Transport::builder(config()).connector(Arc::new(SmallSendBuffer)).build();
    let transport = transport.expect("default settings are in range");
    let calls: Vec<_> = (0..plan.calls)
        .map(|number| {
            let (transport, peer) = (transport.clone(), peer.clone());
            tokio::spawn(async move {
                let deadline = RequestDeadline::after(Duration::from_secs(60));
                transport.call(&peer, request(number, BODY), deadline).await
            })
        })
        .collect();
    let (stream, _) = listener.accept().await.expect("the transport dials");
    let peer_log = tokio::spawn(serve(stream, plan));
    let mut ended = Vec::new();
    for call in calls {
        ended.push(call.await.expect("no call panics"));
    }
    assert!(transport.usage().client.requests == 0, "{:?}", transport.usage());
    // The peer reads until the end of the stream.
    drop(transport);
    let peer_log = peer_log.await.expect("no peer panics");
    let checked = ended.into_iter().enumerate().map(|(number, call)| peer_log.check(plan, number, call));
    checked.collect()
}

/// The requests that the peer has decoded, and the responses that it has sent.
struct PeerLog {
    decoded: Vec<bool>,
    responded: Vec<bool>,
}

impl PeerLog {
    fn check(&self, plan: CutPlan, number: usize, call: Result<Completed, TransportError>) -> CallOutcome {
        let (decoded, responded) = (self.decoded[number], self.responded[number]);
        let error = match call {
            Ok(completed) => {
                assert!(responded, "{plan:?}: call {number} completed without a response");
                assert_eq!(completed.response.body(), [number as u8], "{plan:?}");
                return CallOutcome::Completed;
            }
            Err(error) => error,
        };
        let lost = matches!(error.kind(), TransportErrorKind::ConnectionLost(_));
        assert!(lost, "{plan:?}: call {number} did not end with its connection: {error}");
        let readable = plan.cut == Cut::HalfClose && responded;
        assert!(!readable, "{plan:?}: the response to call {number} was lost: {error}");
        match (error.certainty(), decoded) {
            (Certainty::NotSent, false) => CallOutcome::NotSentAndNotDecoded,
            (Certainty::Unknown, true) => CallOutcome::UnknownAndDecoded,
            (Certainty::Unknown, false) => CallOutcome::UnknownAndNotDecoded,
            (certainty, _) => {
                panic!("{plan:?}: call {number}, decoded: {decoded}, has the certainty {certainty}: {error}")
            }
        }
    }

    fn decode(&mut self, buffer: &mut BytesMut) -> Vec<Command> {
        let limits = FrameLimits::default();
        let requests = std::iter::from_fn(|| decode_frame(buffer, &limits).expect("valid frames"));
        let requests: Vec<_> = requests.collect();
        requests.iter().for_each(|request| self.decoded[number(request)] = true);
        requests
    }
}

/// Reads, responds to the decoded requests, and cuts the connection.
async fn serve(mut stream: TcpStream, plan: CutPlan) -> PeerLog {
    let mut peer_log = PeerLog { decoded: vec![false; plan.calls], responded: vec![false; plan.calls] };
    let all = (0..plan.calls).map(|number| encoded(number).len()).sum();
    let mut buffer = BytesMut::new();
    let reads = if plan.direction == Direction::Requests { plan.bytes } else { all };
    read(&mut stream, &mut buffer, reads).await;
    let requests = peer_log.decode(&mut buffer);
    let mut responses = Vec::new();
    for request in requests.iter().filter(|_| plan.response_policy == ResponsePolicy::Given) {
        responses.extend(response(request));
        let sent = plan.direction == Direction::Requests || responses.len() <= plan.bytes;
        peer_log.responded[number(request)] = sent;
    }
    if plan.direction == Direction::Responses {
        responses.truncate(plan.bytes);
    }
    stream.write_all(&responses).await.expect("the transport reads");
    match plan.cut {
        Cut::Fin => stream.shutdown().await.expect("it is still there"),
        Cut::Rst => stream.set_zero_linger().expect("it is a TCP socket"),
        Cut::HalfClose => {
            stream.shutdown().await.expect("it is still there");
            // A transport with unread responses ends with a reset. The bytes before it count.
            while stream.read_buf(&mut buffer).await.is_ok_and(|read| read > 0) {}
            peer_log.decode(&mut buffer);
        }
    }
    peer_log
}

async fn read(stream: &mut TcpStream, buffer: &mut BytesMut, bytes: usize) {
    while buffer.len() < bytes {
        let missing = (bytes - buffer.len()) as u64;
        let read = stream.take(missing).read_buf(buffer).await.expect("the transport writes");
        assert!(read > 0, "the transport hung up first");
    }
}

/// Dials with the smallest send buffer, so that a batch does not fit.
#[derive(Debug)]
struct SmallSendBuffer;

impl Connector for SmallSendBuffer {
    fn connect<'a>(&'a self, peer: &'a Peer, _: DialOptions) -> Connecting<'a> {
        Box::pin(async move {
            let socket = TcpSocket::new_v4()?;
            socket.set_send_buffer_size(1)?;
            let address = peer.as_str().parse().map_err(io::Error::other)?;
            let stream = socket.connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(stream.into())
        })
    }
}

fn listen() -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(1)?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    socket.listen(8)
}

/// The frame of the request with this number on its connection.
fn encoded(number: usize) -> Vec<u8> {
    let TransportConfig { version, first_opaque, .. } = config();
    let options = EncodeOptions { encoding: HeaderEncoding::Json, version };
    let frame =
        request(0, BODY).encode(Opaque(first_opaque + number as i32), options, &FrameLimits::default());
    frame.expect("a small request").to_vec()
}

/// The length of the response to it.
fn response_len(number: usize) -> usize {
    let mut frame = BytesMut::from(&encoded(number)[..]);
    let request = decode_frame(&mut frame, &FrameLimits::default());
    response(&request.expect("a valid frame").expect("a complete frame")).len()
}

/// Writes the counts of a run to a table.
fn report(
    cuts: usize,
    took: Duration,
    counts: &BTreeMap<(Direction, Cut, usize, CallOutcome), u64>,
) -> io::Result<()> {
    let mut table = format!(
        "{cuts} cuts in {} s\n\n| cut in | by | calls in flight | outcome | calls |\n",
        took.as_secs()
    );
    table.push_str("|---|---|---|---|---|\n");
    for ((direction, cut, calls, outcome), count) in counts {
        table.push_str(&format!("| {direction:?} | {cut:?} | {calls} | {outcome:?} | {count} |\n"));
    }
    std::fs::write(Path::new(env!("CARGO_TARGET_TMPDIR")).join("cuts.md"), table)
}

const FEW: usize = 3;
/// More than the buffers of both ends hold.
const BATCH: usize = 64;
const BODY: usize = 200;
/// A prime number, so that every byte is reached.
const STRIDE: usize = 7_919;
/// Connections that are open at the same time.
const AT_ONCE: usize = 128;
