//! Three pipelined calls on one stream, and a peer that logs the frames it has decoded.

use std::{
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use rocketmq_transport::{
    Certainty, Code, Command, Completed, Connecting, Connector, DialOptions, EncodeOptions, Fields,
    FrameLimits, Header, HeaderEncoding, Peer, Request, RequestDeadline, Response, Stage, Stream, Transport,
    TransportConfig, TransportError, TransportErrorKind, WriteReport, decode_frame,
};

use tokio::task::JoinHandle;

use crate::stream::{ControlledStream, Cut, ReportedBytes, Slices, stream};

#[derive(Clone, Copy, Debug)]
pub(crate) struct ExchangeSettings {
    pub(crate) encoding: HeaderEncoding,
    pub(crate) write_report: WriteReport,
    pub(crate) reports: ReportedBytes,
    pub(crate) slices: Slices,
    /// The length of each request's body, including its number.
    pub(crate) bodies: [usize; 3],
}

/// The response of the peer, after the stream has accepted `allowance` bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PeerResponse {
    /// Responds to every decoded request.
    Decoded,
    /// The same, but only this many bytes of the responses are sent.
    Bytes(usize),
}

#[derive(Debug)]
pub(crate) struct ExchangeResult {
    pub(crate) calls: [Result<Completed, TransportError>; 3],
    /// Whether the peer has decoded each request.
    pub(crate) decoded: [bool; 3],
    /// Whether the complete response to each request was sent.
    pub(crate) responded: [bool; 3],
}

/// Makes three calls on a stream that accepts `allowance` bytes and is then cut.
pub(crate) async fn exchange(
    settings: ExchangeSettings,
    allowance: usize,
    response_plan: PeerResponse,
    cut: Cut,
) -> ExchangeResult {
    let (near, far) = stream(settings.reports, settings.slices, allowance);
    let transport = transport(settings, near);
    let calls = start_calls(&transport, settings.bodies);
    settle().await;
    let responses = decoded(&far.received())
        .iter()
        .map(|request| (number(request), response(request)))
        .collect::<Vec<_>>();
    let all = responses.iter().flat_map(|(_, frame)| frame.iter().copied()).collect::<Vec<_>>();
    let sent = match response_plan {
        PeerResponse::Decoded => all.len(),
        PeerResponse::Bytes(bytes) => bytes,
    };
    far.send_and_cut(&all[..sent], cut);

    let mut ended = Vec::new();
    for call in calls {
        ended.push(call.await.expect("no call panics"));
    }
    settle().await;
    assert!(transport.usage().is_idle(), "{:?}", transport.usage());
    let mut result = ExchangeResult {
        calls: ended.try_into().expect("three calls"),
        decoded: [false; 3],
        responded: [false; 3],
    };
    for request in decoded(&far.received()) {
        result.decoded[number(&request)] = true;
    }
    let mut end = 0;
    for (number, frame) in responses {
        end += frame.len();
        result.responded[number] = end <= sent;
    }
    result
}

/// Starts three calls with bodies of these lengths.
pub(crate) fn start_calls(transport: &Transport, bodies: [usize; 3]) -> [Call; 3] {
    [0, 1, 2].map(|number| {
        let (transport, length) = (transport.clone(), bodies[number]);
        tokio::spawn(async move {
            let deadline = RequestDeadline::after(DEADLINE);
            transport.call(&peer(), request(number, length), deadline).await
        })
    })
}

/// Settings whose first opaques have the same length, so that the length of an exchange does not depend on
/// which call gets which.
pub(crate) fn config() -> TransportConfig {
    let mut config = TransportConfig::default();
    config.first_opaque = -999_999;
    config
}

pub(crate) type Call = JoinHandle<Result<Completed, TransportError>>;

impl ExchangeResult {
    /// Checks what holds for every stream and every cut.
    pub(crate) fn check(&self) {
        for (number, call) in self.calls.iter().enumerate() {
            match call {
                Ok(completed) => {
                    assert!(self.responded[number], "call {number} completed without a response");
                    assert_eq!(completed.response.body(), [number as u8]);
                }
                Err(error) => {
                    assert!(!self.responded[number], "the response to call {number} was lost: {error}");
                    let is_lost = matches!(error.kind(), TransportErrorKind::ConnectionLost(_));
                    assert!(
                        is_lost || ended_in_handshake(error),
                        "call {number} did not end with its connection: {error}"
                    );
                    assert_ne!(error.certainty(), Certainty::Refused);
                }
            }
        }
        let wrongly_not_sent = self.wrongly_not_sent();
        assert!(
            wrongly_not_sent.is_empty(),
            "calls {wrongly_not_sent:?} ended as not sent, but the peer has decoded them"
        );
    }

    /// Checks a stream with an exact write count: a request is `NotSent` exactly if the peer has not decoded
    /// it.
    pub(crate) fn check_exactly(&self) {
        self.check();
        for (number, call) in self.calls.iter().enumerate() {
            if let Err(error) = call {
                assert_eq!(
                    error.certainty() == Certainty::NotSent,
                    !self.decoded[number],
                    "call {number}: {error}"
                );
            }
        }
    }

    /// The calls that are `NotSent` although the peer has decoded them.
    pub(crate) fn wrongly_not_sent(&self) -> Vec<usize> {
        let is_not_sent = |number: usize| matches!(&self.calls[number], Err(error) if error.certainty() == Certainty::NotSent);
        (0..3).filter(|number| self.decoded[*number] && is_not_sent(*number)).collect()
    }

    /// The number of calls that are `NotSent`.
    pub(crate) fn count_not_sent(&self) -> usize {
        let errors = self.calls.iter().filter_map(|call| call.as_ref().err());
        errors.filter(|error| error.certainty() == Certainty::NotSent).count()
    }

    /// The stages of the failed calls, the last stage first.
    pub(crate) fn stages(&self) -> Vec<Stage> {
        let failures = self.calls.iter().filter_map(|call| call.as_ref().err());
        let mut stages: Vec<_> = failures.map(TransportError::stage).collect();
        stages.sort_unstable_by(|one, other| other.cmp(one));
        stages
    }
}

/// The number of bytes of the three requests, and of their responses.
pub(crate) async fn totals(settings: ExchangeSettings) -> (usize, usize) {
    let (near, far) = stream(settings.reports, settings.slices, usize::MAX);
    let transport = transport(settings, near);
    for (number, length) in settings.bodies.into_iter().enumerate() {
        let (transport, peer) = (transport.clone(), peer());
        tokio::spawn(async move {
            let _ = transport.call(&peer, request(number, length), RequestDeadline::never()).await;
        });
    }
    // A frame that is larger than one offer takes several turns.
    settle().await;
    let responses = decoded(&far.received()).iter().map(|request| response(request).len()).sum();
    (far.received().len(), responses)
}

fn transport(settings: ExchangeSettings, near: ControlledStream) -> Transport {
    let mut config = config();
    config.header_encoding = settings.encoding;
    let connector = Once::new(Stream::new(near, settings.write_report));
    Transport::builder(config).connector(connector).build().expect("default settings are in range")
}

/// A connector with a single stream.
#[derive(Debug)]
pub(crate) struct Once(Mutex<Option<Stream>>);

impl Once {
    pub(crate) fn new(stream: Stream) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(stream))))
    }
}

impl Connector for Once {
    fn connect<'a>(&'a self, _: &'a Peer, _: DialOptions) -> Connecting<'a> {
        let stream = self.0.lock().expect("no dial panics").take();
        Box::pin(async { stream.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionRefused)) })
    }
}

struct Topic;

impl Header for Topic {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", "orders");
    }
}

/// A request whose number is the first byte of its body.
pub(crate) fn request(number: usize, length: usize) -> Request<'static> {
    let mut body = vec![b'.'; length];
    body[0] = number as u8;
    Request { code: Code(310), header: &Topic, body: body.into() }
}

pub(crate) fn number(request: &Command) -> usize {
    request.body()[0].into()
}

/// A response with the number of its request, alternately in JSON and binary.
pub(crate) fn response(request: &Command) -> Vec<u8> {
    let number = request.body()[..1].to_vec();
    let encoding = if number == [1] { HeaderEncoding::Binary } else { HeaderEncoding::Json };
    let response =
        Response { code: Code::SUCCESS, remark: None, header: Box::new(Topic), body: Bytes::from(number) };
    let options = EncodeOptions { encoding, version: 479 };
    response.encode(request.opaque(), options, &FrameLimits::default()).expect("a small response")
}

/// All frames that the peer can decode.
pub(crate) fn decoded(received: &[u8]) -> Vec<Command> {
    let mut received = BytesMut::from(received);
    std::iter::from_fn(|| decode_frame(&mut received, &FrameLimits::default()).expect("valid frames"))
        .collect()
}

fn peer() -> Peer {
    "broker:10911".parse().expect("an address")
}

/// Whether the call has failed before its connection was ready.
fn ended_in_handshake(error: &TransportError) -> bool {
    error.kind().tls_error().is_some() && error.certainty() == Certainty::NotSent
}

/// Runs all tasks until they wait.
async fn settle() {
    for _ in 0..SETTLING_TURNS {
        tokio::task::yield_now().await;
    }
}

/// In each turn, every task that can run is polled once.
pub(crate) const SETTLING_TURNS: usize = 32;
/// Later than the cut, so that the calls end with the connection.
const DEADLINE: Duration = Duration::from_secs(5);
