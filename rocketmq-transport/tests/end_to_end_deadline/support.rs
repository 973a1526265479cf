//! The client, the network and the requests of these tests.

use std::{future::Future, pin::Pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{
    Admission, CallOptions, Certainty, Class, Code, Completed, EncodeOptions, Fields, FrameLimits, Header,
    Opaque, Peer, PeerUsage, Request, RequestDeadline, RetirePolicy, Signer, Stage, StageClock, Transport,
    TransportConfig, TransportError, Written,
    test_support::{Network, ScriptedPeer, settle},
};
use tokio::{task::JoinHandle, time::Instant};

use crate::log_layer::{Inspected, inspect_on_log};

/// A transport and the clock that its requests are checked with.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) transport: Transport,
    time: Time,
    _inspected: Arc<Inspected>,
}

#[derive(Clone, Copy)]
enum Time {
    Paused,
    Real,
}

/// A client with default settings, and its network, whose pipes hold `pipe_bytes`.
pub(crate) fn setup(pipe_bytes: usize) -> (Client, Network) {
    setup_with(config(|_| {}), pipe_bytes)
}

/// The same with other settings.
pub(crate) fn setup_with(config: TransportConfig, pipe_bytes: usize) -> (Client, Network) {
    let network = Network::new(pipe_bytes);
    let transport = Transport::builder(config).connector(network.connector()).build().unwrap();
    (Client::paused(transport), network)
}

/// The same with a signer.
pub(crate) fn setup_signed(signer: Arc<dyn Signer>, config: TransportConfig) -> (Client, Network) {
    let network = Network::new(LARGE_PIPE);
    let builder = Transport::builder(config).connector(network.connector());
    let transport = builder.signer(signer).build().unwrap();
    (Client::paused(transport), network)
}

/// Opens a connection and makes one call on it, so that the order of later requests is known.
pub(crate) async fn connected(client: &Client, network: &mut Network) -> ScriptedPeer {
    connected_within(SECOND, client, network).await
}

/// The same with another budget for the call.
pub(crate) async fn connected_within(
    budget: Duration,
    client: &Client,
    network: &mut Network,
) -> ScriptedPeer {
    let first = client.call(within(budget));
    let mut peer = network.accept().await;
    let request = peer.expect().await;
    peer.respond(&request).await;
    first.succeeds().await;
    peer
}

/// Makes a call to which `peer` responds.
pub(crate) async fn exchange(client: &Client, peer: &mut ScriptedPeer) -> Completed {
    let call = client.call(within(SECOND).code(77));
    let request = peer.expect_code(77).await;
    peer.respond(&request).await;
    call.succeeds().await
}

/// Settings under which the first response timeout retires a connection.
pub(crate) fn retire_on_timeout() -> TransportConfig {
    config(|config| config.retire = RetirePolicy::OnTimeout)
}

/// Settings that differ from the defaults as `change` says.
pub(crate) fn config(change: impl FnOnce(&mut TransportConfig)) -> TransportConfig {
    let mut config = TransportConfig::default();
    // Tests name the opaque of a request by its position.
    config.first_opaque = 0;
    change(&mut config);
    config
}

#[derive(Clone)]
pub(crate) struct TestRequest {
    pub(crate) code: i32,
    pub(crate) peer: Peer,
    pub(crate) field: Option<String>,
    pub(crate) body: Bytes,
    pub(crate) options: CallOptions,
}

/// A request to the broker without a body, whose deadline is `budget` from now.
pub(crate) fn within(budget: Duration) -> TestRequest {
    let options = CallOptions::from(RequestDeadline::after(budget));
    TestRequest { code: SEND, peer: broker(), field: None, body: Bytes::new(), options }
}

impl TestRequest {
    pub(crate) fn code(self, code: i32) -> Self {
        Self { code, ..self }
    }

    pub(crate) fn to(self, peer: Peer) -> Self {
        Self { peer, ..self }
    }

    pub(crate) fn field(self, value: impl Into<String>) -> Self {
        Self { field: Some(value.into()), ..self }
    }

    pub(crate) fn body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    pub(crate) fn class(mut self, class: Class) -> Self {
        self.options.class = class;
        self
    }

    /// Waits for admission instead of failing.
    pub(crate) fn waiting(mut self) -> Self {
        self.options.admission = Admission::Wait;
        self
    }

    pub(crate) fn start_by(mut self, limit: Duration) -> Self {
        self.options.start_by = Some(Instant::now() + limit);
        self
    }

    pub(crate) fn connect_within(mut self, limit: Duration) -> Self {
        self.options.connect_within = limit;
        self
    }

    pub(crate) fn suspend(mut self, suspend: Duration) -> Self {
        self.options.suspend = suspend;
        self
    }

    /// The length of the frame under default settings.
    pub(crate) fn frame_len(&self, opaque: i32) -> u64 {
        let request = Request { code: Code(self.code), header: self, body: self.body.clone() };
        let options =
            EncodeOptions { version: TransportConfig::default().version, ..EncodeOptions::default() };
        request.encode(Opaque(opaque), options, &FrameLimits::default()).unwrap().len() as u64
    }
}

impl Header for TestRequest {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.opt_str(FIELD, self.field.as_deref());
    }
}

impl Client {
    /// The log layer calls the transport whenever something is logged.
    fn new(transport: Transport, time: Time) -> Self {
        // For the jitter of backoffs.
        fastrand::seed(1);
        Self { _inspected: inspect_on_log(&transport), transport, time }
    }

    /// A client in paused time.
    pub(crate) fn paused(transport: Transport) -> Self {
        Self::new(transport, Time::Paused)
    }

    /// A client in real time, for sockets and several runtimes.
    pub(crate) fn real(transport: Transport) -> Self {
        Self::new(transport, Time::Real)
    }

    /// Starts a call in a task.
    pub(crate) fn call(&self, test: TestRequest) -> InFlight<Completed> {
        InFlight(tokio::spawn(self.begin(test)))
    }

    /// A call that the test polls by itself.
    pub(crate) fn begin(&self, test: TestRequest) -> PolledRequest<Completed> {
        let (transport, time) = (self.transport.clone(), self.time);
        Box::pin(async move {
            let started = Instant::now();
            let request = Request { code: Code(test.code), header: &test, body: test.body.clone() };
            let ended = transport.call(&test.peer, request, test.options).await;
            check_clock(&test, ended.as_ref().map(|completed| &completed.clock), started, time);
            ended
        })
    }

    /// Starts a one-way request in a task.
    pub(crate) fn oneway(&self, test: TestRequest) -> InFlight<Written> {
        let (transport, time) = (self.transport.clone(), self.time);
        InFlight(tokio::spawn(async move {
            let started = Instant::now();
            let request = Request { code: Code(test.code), header: &test, body: test.body.clone() };
            let ended = transport.oneway(&test.peer, request, test.options).await;
            check_clock(&test, ended.as_ref().map(|written| &written.clock), started, time);
            ended
        }))
    }

    /// The usage of the only peer.
    pub(crate) fn usage(&self) -> PeerUsage {
        let mut peers = self.transport.usage().peers;
        assert_eq!(peers.len(), 1, "requests to one peer");
        peers.remove(0)
    }
}

/// A request in a task.
pub(crate) struct InFlight<T>(JoinHandle<Result<T, TransportError>>);

/// A request that the test polls by itself.
pub(crate) type PolledRequest<T> = Pin<Box<dyn Future<Output = Result<T, TransportError>> + Send>>;

impl<T: std::fmt::Debug> InFlight<T> {
    pub(crate) async fn ended(self) -> Result<T, TransportError> {
        self.0.await.unwrap()
    }

    pub(crate) async fn succeeds(self) -> T {
        self.ended().await.unwrap()
    }

    pub(crate) async fn fails(self) -> TransportError {
        self.ended().await.unwrap_err()
    }

    /// Runs all tasks until they wait, and returns whether the request has not ended.
    pub(crate) async fn is_pending(&self) -> bool {
        settle().await;
        !self.0.is_finished()
    }

    /// Runs all tasks until they wait, and returns the result of the request if it has ended.
    pub(crate) async fn pending_or_ended(&mut self) -> Option<Result<T, TransportError>> {
        settle().await;
        if self.0.is_finished() { Some((&mut self.0).await.unwrap()) } else { None }
    }

    /// Drops the future.
    pub(crate) async fn dropped(self) {
        self.0.abort();
        assert!(self.0.await.unwrap_err().is_cancelled(), "it had ended before it was dropped");
    }
}

/// Polls `future` once. It must not end.
pub(crate) async fn poll_pending<T: std::fmt::Debug>(future: &mut PolledRequest<T>) {
    let polled = std::future::poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await;
    assert!(polled.is_pending(), "{polled:?}");
}

/// An error names its request, and the stages of a request add up to its duration.
fn check_clock(
    test: &TestRequest,
    ended: Result<&StageClock, &TransportError>,
    started: Instant,
    time: Time,
) {
    let clock = match ended {
        Ok(clock) => clock,
        Err(error) => {
            assert_eq!((error.code(), error.peer()), (Code(test.code), &test.peer));
            assert_eq!(error.budget(), test.options.deadline.budget());
            error.stage_clock()
        }
    };
    let sum: Duration = clock.stages().map(|(_, spent)| spent).sum();
    assert_eq!(sum, clock.elapsed());
    match time {
        Time::Paused => assert_eq!(sum, started.elapsed()),
        Time::Real => assert!(sum <= started.elapsed()),
    }
}

#[track_caller]
pub(crate) fn assert_ended(error: &TransportError, stage: Stage, certainty: Certainty) {
    assert_eq!((error.stage(), error.certainty()), (stage, certainty), "{error}");
}

/// Checks that all gauges are zero.
#[track_caller]
pub(crate) fn assert_idle(client: &Client) {
    let usage = client.transport.usage();
    assert!(usage.is_idle(), "{usage:?}");
}

/// Checks that all gauges except `tombstones` are zero.
#[track_caller]
pub(crate) fn assert_only_tombstones(client: &Client, tombstones: u64) {
    let mut usage = client.transport.usage();
    let found: u64 = usage.peers.iter_mut().map(|peer| std::mem::take(&mut peer.tombstones)).sum();
    assert_eq!(found, tombstones, "{usage:?}");
    assert!(usage.is_idle(), "{usage:?}");
}

/// Advances the clock and runs all tasks until they wait.
pub(crate) async fn elapse(duration: Duration) {
    tokio::time::advance(duration).await;
    settle().await;
}

pub(crate) fn broker() -> Peer {
    "broker-a.example:10911".parse().unwrap()
}

pub(crate) fn other_broker() -> Peer {
    "broker-b.example:10911".parse().unwrap()
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// The default code.
pub(crate) const SEND: i32 = 310;
/// The name of the header field.
pub(crate) const FIELD: &str = "properties";
/// The size of a pipe that no request fills.
pub(crate) const LARGE_PIPE: usize = 1 << 20;
