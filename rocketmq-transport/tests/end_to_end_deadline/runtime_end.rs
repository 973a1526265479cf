//! The shutdown of a runtime during a call or a dial. Its tasks are dropped, and so are tasks that are
//! spawned then.

use std::{
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, Sender, channel},
    },
    task::{Context, Poll, Waker},
    thread,
    time::Duration,
};

use rocketmq_transport::{
    Certainty, Connecting, Connector, DialOptions, Peer, Stage, Stream, Transport, TransportError,
    TransportErrorKind, WriteReport, test_support::steady_clock,
};
use tokio::runtime::{Builder, Runtime};

use crate::support::*;

/// Returns the result of `script`, which fails if it hangs.
pub(crate) fn returns<T: Send + 'static>(script: impl FnOnce() -> T + Send + 'static) -> T {
    let (done, returned) = channel();
    thread::spawn(move || done.send(script()));
    returned.recv_timeout(PATIENCE).expect("the script panicked or hangs")
}

fn runtime(builder: &mut Builder) -> Runtime {
    builder.enable_all().build().unwrap()
}

#[test]
fn a_call_that_begins_while_the_runtime_shuts_down_fails_at_once() {
    let error = returns(|| {
        let runtime = runtime(&mut Builder::new_current_thread());
        let (sender, ended) = channel();
        let (client, _network) = setup(LARGE_PIPE);
        runtime.spawn(CallsWhenDropped { client: Client::real(client.transport), sender });
        runtime.block_on(tokio::task::yield_now());
        drop(runtime);
        ended.recv().unwrap()
    });
    assert_ended(&error, Stage::Connect, Certainty::NotSent);
    assert!(matches!(error.kind(), TransportErrorKind::ConnectFailed(_)), "{error}");
}

/// A task that makes a call when it is dropped, and sends the error.
struct CallsWhenDropped {
    client: Client,
    sender: Sender<TransportError>,
}

impl Future for CallsWhenDropped {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}

impl Drop for CallsWhenDropped {
    fn drop(&mut self) {
        let mut call = self.client.begin(within(PATIENCE));
        if let Poll::Ready(Err(error)) = call.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            self.sender.send(error).unwrap();
        }
    }
}

#[test]
fn a_connection_opened_during_the_shutdown_of_its_runtime_fails_callers_in_another_runtime_at_once() {
    let error = returns(|| {
        let (shutdown_begun, begun) = channel();
        let (dialing, dialed) = channel();
        let connector = OpensAtTheEnd { dialing, begun: Mutex::new(begun) };
        let settings = config(|config| config.connect_timeout = PATIENCE);
        let builder = Transport::builder(settings).connector(Arc::new(connector));
        let client = Client::real(builder.build().unwrap());
        let other = runtime(&mut Builder::new_current_thread());

        let ending = runtime(Builder::new_multi_thread().worker_threads(2));
        ending.spawn(SaysWhenDropped(shutdown_begun));
        ending.spawn(client.begin(within(PATIENCE)));
        dialed.recv().unwrap();
        let waiting = other.spawn(async move {
            steady_clock();
            client.begin(within(PATIENCE / 2)).await
        });
        let ending = thread::spawn(move || drop(ending));
        let error = other.block_on(waiting).unwrap().unwrap_err();
        ending.join().unwrap();
        error
    });
    assert_eq!(error.certainty(), Certainty::NotSent, "{error}");
    assert!(error.elapsed() < PATIENCE / 2, "it waited for its deadline: {error}");
}

/// A task that reports the shutdown of its runtime.
struct SaysWhenDropped(Sender<()>);

impl Future for SaysWhenDropped {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        Poll::Pending
    }
}

impl Drop for SaysWhenDropped {
    fn drop(&mut self) {
        self.0.send(()).unwrap();
    }
}

/// A connector whose first dial blocks its thread until the runtime shuts down, and then succeeds. Other
/// dials fail.
#[derive(Debug)]
struct OpensAtTheEnd {
    dialing: Sender<()>,
    begun: Mutex<Receiver<()>>,
}

impl Connector for OpensAtTheEnd {
    fn connect<'a>(&'a self, _: &'a Peer, _: DialOptions) -> Connecting<'a> {
        Box::pin(async {
            // For a second dial, the receiver has been dropped.
            self.dialing.send(()).map_err(io::Error::other)?;
            self.begun.lock().unwrap().recv().map_err(io::Error::other)?;
            let (near, _far) = tokio::io::duplex(64);
            Ok(Stream::new(near, WriteReport::Exact))
        })
    }
}

/// Longer than any of these tests takes.
const PATIENCE: Duration = Duration::from_secs(60);
