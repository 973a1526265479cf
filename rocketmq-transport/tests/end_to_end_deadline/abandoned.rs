//! A request that is abandoned while its frame is offered to the socket.

use std::{
    fmt,
    future::Future,
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use rocketmq_transport::{
    Code, Command, Completed, Connecting, Connector, DialOptions, Peer, Request, RequestDeadline,
    RequestFuture, Stream, Transport, TransportConfig, TransportError, WriteReport,
    test_support::{AtLimit, PipeEnd, ScriptedPeer, settle},
};
use tokio::{sync::mpsc, time::timeout};

use crate::{observed_pipe::ObservedPipe, support::*};

#[tokio::test(start_paused = true)]
async fn the_response_to_a_request_that_is_abandoned_during_its_write_can_still_be_awaited() {
    for accepted in [u64::MAX, 0] {
        let (peers, mut connected) = mpsc::unbounded_channel();
        let abandoned = Abandoned::default();
        let connector = Arc::new(AbandoningPipes { abandoned: abandoned.clone(), peers });
        let transport = Transport::builder(TransportConfig::default()).connector(connector).build().unwrap();
        // The connector holds the call, so the call cannot borrow from this function.
        let (transport, broker) = &*Box::leak(Box::new((transport, broker())));
        let call = || -> Call {
            let request = Request { code: Code(SEND), header: &(), body: Bytes::new() };
            Box::new(transport.call(broker, request, RequestDeadline::after(SECOND)))
        };
        let first = tokio::spawn(call());
        let mut peer: ScriptedPeer = connected.recv().await.unwrap();
        let request = peer.expect().await;
        peer.respond(&request).await;
        first.await.unwrap().unwrap();

        peer.accept_only(accepted, AtLimit::Wait);
        let mut call = call();
        assert!(poll_once(&mut call).is_pending());
        *abandoned.call.lock().unwrap() = Some(call);
        settle().await;
        let late = abandoned.response.lock().unwrap().take().expect("the frame was offered");
        let expected = if accepted > 0 {
            let request = peer.expect().await;
            peer.respond(&request).await;
            Some(request.opaque())
        } else {
            None
        };
        let response = timeout(SECOND, late).await.expect("it has arrived, or the request was withdrawn");
        assert_eq!(response.map(|response| response.opaque()), expected);
        assert!(transport.usage().is_idle());
    }
}

type Call = Box<dyn RequestFuture<Output = Result<Completed, TransportError>>>;
type LateResponse = Pin<Box<dyn Future<Output = Option<Command>> + Send>>;

/// A call that the next write abandons, and then the wait for its response.
#[derive(Clone, Default)]
struct Abandoned {
    call: Arc<Mutex<Option<Call>>>,
    response: Arc<Mutex<Option<LateResponse>>>,
}

impl Abandoned {
    fn during_write(&self) {
        if let Some(mut call) = self.call.lock().unwrap().take() {
            let late = call.abandon().expect("a connection has accepted the request");
            drop(call);
            let mut response = Box::pin(async move { late.wait().await });
            assert!(poll_once(&mut response).is_pending(), "the frame may be written");
            *self.response.lock().unwrap() = Some(response);
        }
    }
}

fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
}

struct AbandoningPipes {
    abandoned: Abandoned,
    peers: mpsc::UnboundedSender<ScriptedPeer>,
}

impl Connector for AbandoningPipes {
    fn connect<'a>(&'a self, peer: &'a Peer, _: DialOptions) -> Connecting<'a> {
        let (end, far) = PipeEnd::pair(LARGE_PIPE);
        self.peers.send(ScriptedPeer::at(peer.clone(), far)).unwrap();
        let abandoned = self.abandoned.clone();
        let on_write = move |_: &[IoSlice<'_>], _: &Poll<io::Result<usize>>| abandoned.during_write();
        let stream = Stream::new(ObservedPipe { end, on_write }, WriteReport::Exact);
        Box::pin(async { Ok(stream) })
    }
}

impl fmt::Debug for AbandoningPipes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AbandoningPipes")
    }
}
