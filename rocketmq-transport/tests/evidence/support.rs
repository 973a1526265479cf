//! The transport, the network and the requests of these tests.

use std::time::Duration;

use bytes::Bytes;
use rocketmq_transport::{
    Code, Command, Completed, IntoCallOptions, Peer, Request, RequestDeadline, Transport, TransportConfig,
    TransportError,
    test_support::{Network, ScriptedPeer, settle},
};
use tokio::task::JoinHandle;

/// A transport whose settings differ from the defaults as `change` says, and its network.
pub(crate) fn setup(change: impl FnOnce(&mut TransportConfig)) -> (Transport, Network) {
    let mut config = TransportConfig::default();
    change(&mut config);
    // For the jitter of backoffs.
    fastrand::seed(1);
    let network = Network::new(1 << 20);
    let transport = Transport::builder(config).connector(network.connector()).build().unwrap();
    (transport, network)
}

/// Opens a connection and makes one call on it.
pub(crate) async fn connected(transport: &Transport, network: &mut Network) -> ScriptedPeer {
    let first = spawn(transport, ms(1_000));
    let mut peer = network.accept().await;
    let request = peer.expect().await;
    peer.respond(&request).await;
    first.await.unwrap().unwrap();
    peer
}

pub(crate) type Call = JoinHandle<Result<Completed, TransportError>>;

/// Starts a call in a task.
pub(crate) fn spawn(transport: &Transport, budget: Duration) -> Call {
    let transport = transport.clone();
    tokio::spawn(async move { call(&transport, RequestDeadline::after(budget)).await })
}

pub(crate) async fn call(
    transport: &Transport,
    options: impl IntoCallOptions,
) -> Result<Completed, TransportError> {
    transport.call(&broker(), request(), options).await
}

pub(crate) fn request() -> Request<'static> {
    Request { code: Code(310), header: &(), body: Bytes::from_static(b"body") }
}

/// Returns the error of an expired call, and its request as the peer has read it.
pub(crate) async fn timed_out(
    transport: &Transport,
    peer: &mut ScriptedPeer,
    budget: Duration,
) -> (TransportError, Command) {
    let call = spawn(transport, budget);
    let request = peer.expect().await;
    (call.await.unwrap().unwrap_err(), request)
}

/// Advances the clock in one step and runs all tasks until they wait.
pub(crate) async fn elapse(duration: Duration) {
    tokio::time::advance(duration).await;
    settle().await;
}

pub(crate) fn broker() -> Peer {
    "broker-a.example:10911".parse().unwrap()
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
