//! Stalls of our own process: a response that is in the socket counts, although the timer of its deadline is
//! due.

use std::{
    io,
    pin::{Pin, pin},
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use rocketmq_transport::{
    Certainty, Code, Completed, Connecting, Connector, DialOptions, Peer, Response, Stage, Stream, Transport,
    TransportConfig, WriteReport,
    test_support::{ScriptedPeer, settle, steady_clock},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf},
    net::{TcpListener, TcpStream},
    runtime::{Builder, Runtime},
    task::unconstrained,
    time::{Instant, advance},
};

use crate::support::*;

#[tokio::test]
async fn responses_in_a_tcp_socket_count_after_a_stall_beyond_their_deadline() {
    steady_clock();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let far = listener.accept().await.unwrap().0;
    far.set_nodelay(true).unwrap();
    let client = Client::real(with_small_reads(near));
    let mut peer = ScriptedPeer::at(broker(), far);
    let calls = answered_but_unread(&client, &mut peer, 50).await;
    stall(4 * SECOND);
    for call in calls {
        call.succeeds().await;
    }
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn a_late_timer_ends_only_the_requests_without_a_response_in_the_socket() {
    let (client, mut peer) = in_memory();
    let unanswered = client.call(within(3 * SECOND));
    peer.expect().await;
    let calls = answered_but_unread(&client, &mut peer, 1_000).await;
    stall(4 * SECOND);
    for call in calls {
        call.succeeds().await;
    }
    let error = unanswered.fails().await;
    assert_eq!((error.elapsed(), error.client_stalled()), (4 * SECOND, Some(ms(3_950))));
    assert_only_tombstones(&client, 1);
}

#[tokio::test(start_paused = true)]
async fn a_second_stall_does_not_use_up_the_time_of_the_reader() {
    let (client, mut peer) = in_memory();
    let calls = answered_but_unread(&client, &mut peer, 1_000).await;
    stall(4 * SECOND);
    for _ in 0..3 {
        tokio::task::yield_now().await;
    }
    stall(4 * SECOND);
    for call in calls {
        call.succeeds().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_socket_that_never_runs_empty_delays_a_deadline_only_briefly() {
    let (client, mut peer) = in_memory();
    let call = client.call(within(SECOND));
    let request = peer.expect().await;
    let body = vec![0; LARGE_PIPE / 2].into();
    peer.respond_with(&request, Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body })
        .await;
    stall(2 * SECOND);
    for _ in 0..100 {
        advance(ms(1)).await;
    }
    let error = call.fails().await;
    assert_ended(&error, Stage::AwaitingResponse, Certainty::Unknown);
    assert!(error.elapsed() <= 2 * SECOND + ms(70), "{error}");
}

#[test]
fn a_caller_in_another_runtime_lets_the_reader_go_first_after_a_stall() {
    let home = runtime();
    let other = runtime();
    let (client, mut network) = setup(LARGE_PIPE);
    let client = Client::real(client.transport);
    let mut peer = home.block_on(connected(&client, &mut network));
    let [answered, unanswered] = other.block_on(async {
        let calls = [0; 2].map(|_| client.call(within(SECOND)));
        settle().await;
        calls
    });
    home.block_on(async {
        let request = peer.expect().await;
        peer.respond(&request).await;
    });
    other.block_on(elapse(2 * SECOND));
    home.block_on(settle());
    other.block_on(async {
        answered.succeeds().await;
        let began = Instant::now();
        assert_ended(&unanswered.fails().await, Stage::AwaitingResponse, Certainty::Unknown);
        assert_eq!(began.elapsed(), ms(50));
    });
}

#[tokio::test(start_paused = true)]
async fn catching_up_completes_the_answered_calls_also_of_a_draining_connection() {
    let (client, mut peer) = in_memory();
    let began = Instant::now();
    client.transport.catch_up(&broker()).await;
    for is_draining in [false, true] {
        let _calls = answered_but_unread(&client, &mut peer, 1_000).await;
        if is_draining {
            client.transport.leave(&broker(), client.transport.generation(&broker()).unwrap());
        }
        assert_eq!(client.usage().pending, 1_000);
        client.transport.catch_up(&broker()).await;
        assert_eq!(client.usage().pending, 0);
    }
    drop(peer);
    client.transport.catch_up(&broker()).await;
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[test]
fn catching_up_gives_up_if_the_runtime_of_the_connection_does_not_run() {
    let (client, mut network) = setup(LARGE_PIPE);
    let still = runtime();
    let _peer = still.block_on(connected(&client, &mut network));
    runtime().block_on(async {
        let began = Instant::now();
        client.transport.catch_up(&broker()).await;
        assert_eq!(began.elapsed(), ms(50));
    });
}

/// Makes `count` calls with a budget of 3 s. Their responses are in the socket, and the reader has not run
/// since.
async fn answered_but_unread(
    client: &Client,
    peer: &mut ScriptedPeer<impl AsyncRead + AsyncWrite + Unpin>,
    count: usize,
) -> Vec<InFlight<Completed>> {
    let calls = Vec::from_iter((0..count).map(|_| client.call(within(3 * SECOND))));
    let mut requests = Vec::new();
    for _ in 0..count {
        requests.push(peer.expect().await);
    }
    for request in &requests {
        unconstrained(peer.respond(request)).await;
    }
    calls
}

/// Moves the paused clock, and lets no task run.
fn stall(duration: Duration) {
    let _yield = pin!(advance(duration)).poll(&mut Context::from_waker(Waker::noop()));
}

/// A runtime with a clock of its own, which runs only during its `block_on`.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

fn in_memory() -> (Client, ScriptedPeer<DuplexStream>) {
    let (near, far) = tokio::io::duplex(LARGE_PIPE);
    // The clock may move between the end of a request and the next poll of its caller.
    (Client::real(with_small_reads(near)), ScriptedPeer::at(broker(), far))
}

/// A transport whose only connection is `io`. Its reader needs several turns of the runtime for a burst of
/// responses.
fn with_small_reads(io: impl AsyncRead + AsyncWrite + Send + 'static) -> Transport {
    let (read, write) = tokio::io::split(io);
    let stream = Stream::new(tokio::io::join(SmallReads(read), write), WriteReport::Exact);
    let connector = Arc::new(OneStream(Mutex::new(Some(stream))));
    Transport::builder(TransportConfig::default()).connector(connector).build().unwrap()
}

#[derive(Debug)]
struct OneStream(Mutex<Option<Stream>>);

impl Connector for OneStream {
    fn connect<'a>(&'a self, _: &'a Peer, _: DialOptions) -> Connecting<'a> {
        Box::pin(async { Ok(self.0.lock().unwrap().take().expect("only one dial")) })
    }
}

struct SmallReads<R>(R);

impl<R: AsyncRead + Unpin> AsyncRead for SmallReads<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut bytes = [0; 16];
        let mut small = ReadBuf::new(&mut bytes[..buffer.remaining().min(16)]);
        ready!(Pin::new(&mut self.0).poll_read(cx, &mut small))?;
        buffer.put_slice(small.filled());
        Poll::Ready(Ok(()))
    }
}
