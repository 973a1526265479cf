//! The future that drives a request from its first poll to completion.
//!
//! It is written by hand so that it is only as large as its largest state. The state needed before the frame
//! is queued moves to the heap, and only if the request has to wait.

use std::{
    cell::OnceCell,
    future::{Future, poll_fn},
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::time::Instant;

use super::{
    channels::Channels,
    pending::{PendingResponse, observe_end},
};
use crate::{
    channel::{Blocked, Channel, Outbound, Progress, ResponseFuture, Success},
    codec::command::Request,
    config::options::IntoCallOptions,
    core::request::Kind,
    error::{TransportError, late::LateAnswer},
    io::peer::Peer,
    observe::MeasuredRequest,
};

/// A request. `finish` converts its result.
#[must_use = "nothing is sent before it is polled"]
pub(crate) struct Call<'t, 'a, O, F> {
    channels: &'t Arc<Channels>,
    peer: &'a Peer,
    finish: Option<F>,
    measured: MeasuredRequest<'t>,
    state: State<'a, O>,
}

enum State<'a, O> {
    /// Not polled yet. The request enters the transport, and its clock starts, with the first poll.
    New {
        request: Request<'a>,
        options: O,
        kind: Kind,
    },
    /// Waiting for admission, a connection or a signature.
    Blocked(Resumed<'a>),
    Submitted(ResponseFuture),
    Done,
}

impl<'t: 'a, 'a, O, F> Call<'t, 'a, O, F> {
    pub(crate) fn new(
        channels: &'t Arc<Channels>,
        peer: &'a Peer,
        request: Request<'a>,
        kind: Kind,
        options: O,
        finish: F,
    ) -> Self {
        let state = State::New { request, options, kind };
        Self { channels, peer, finish: Some(finish), measured: MeasuredRequest::default(), state }
    }
}

impl<'t: 'a, 'a, O: IntoCallOptions, F> Call<'t, 'a, O, F> {
    /// Drives the request until a connection has accepted it, and returns a handle for awaiting the response.
    #[inline]
    pub(super) fn poll_pending(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<PendingResponse<'t>, TransportError>> {
        if let Err(error) = ready!(self.poll_submitted(cx)) {
            self.state = State::Done;
            observe_end(self.channels, &mut self.measured, Err(&error));
            return Poll::Ready(Err(error));
        }
        let State::Submitted(response) = mem::replace(&mut self.state, State::Done) else {
            unreachable!("the request has just been submitted")
        };
        Poll::Ready(Ok(PendingResponse::new(self.channels, mem::take(&mut self.measured), response)))
    }

    /// Drives the request until a connection has accepted it.
    #[inline(always)]
    fn poll_submitted(&mut self, cx: &mut Context<'_>) -> Poll<Result<&mut ResponseFuture, TransportError>> {
        if let State::New { request, options, kind } = &mut self.state {
            let now = Instant::now();
            let request = Request { body: mem::take(&mut request.body), ..*request };
            let options = options.into_call_options(now);
            self.measured = self.channels.deps.metrics.request(options.class, options.clock.as_ref());
            let mut outbound = Outbound::new(self.peer, request, *kind, &options, now);
            let known = self.channels.known();
            let new = OnceCell::new();
            let channel = match known.get(self.peer) {
                Some(channel) => channel,
                None => new.get_or_init(|| self.channels.channel(self.peer)),
            };
            match channel.try_submit(&mut outbound, cx.waker())? {
                Progress::Submitted(response) => self.state = State::Submitted(response),
                Progress::Blocked(blocked) => {
                    self.state =
                        State::Blocked(resume_boxed(self.channels, Arc::clone(channel), outbound, blocked));
                }
            }
        }
        if let State::Blocked(resumed) = &mut self.state {
            self.state = State::Submitted(ready!(resumed.as_mut().poll(cx))?);
        }
        let State::Submitted(response) = &mut self.state else { panic!("{DONE}") };
        Poll::Ready(Ok(response))
    }
}

/// The future of a request, returned by [`Transport::call`](crate::Transport::call).
pub trait RequestFuture: Future + Send + Unpin {
    /// Cancels the request as dropping it would, and returns a handle to the response, which may still
    /// arrive. A response that has just arrived is kept. Returns `None` if the future has completed or the
    /// request was not yet queued on a connection.
    ///
    /// If its first byte was not sent yet, the request is withdrawn, and [`LateAnswer::wait`] returns `None`
    /// at once. The future panics if it is polled again.
    fn abandon(&mut self) -> Option<LateAnswer>;
}

impl<'t: 'a, 'a, O, F, T> RequestFuture for Call<'t, 'a, O, F>
where
    O: IntoCallOptions,
    F: FnOnce(Success) -> T + Send + Unpin,
{
    fn abandon(&mut self) -> Option<LateAnswer> {
        match mem::replace(&mut self.state, State::Done) {
            State::Submitted(response) => Some(response.late_answer()),
            State::New { .. } | State::Blocked(_) | State::Done => None,
        }
    }
}

impl<'t: 'a, 'a, O, F, T> Future for Call<'t, 'a, O, F>
where
    O: IntoCallOptions + Unpin,
    F: FnOnce(Success) -> T + Unpin,
{
    type Output = Result<T, TransportError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let call = self.get_mut();
        let result = match ready!(call.poll_submitted(cx)) {
            Ok(response) => ready!(Pin::new(response).poll(cx)),
            Err(error) => Err(error),
        };
        call.state = State::Done;
        observe_end(call.channels, &mut call.measured, result.as_ref());
        let finish = call.finish.take().expect(DONE);
        Poll::Ready(result.map(finish))
    }
}

type Resumed<'a> = Pin<Box<dyn Future<Output = Result<ResponseFuture, TransportError>> + Send + 'a>>;

/// Not generic, so that the waits are compiled here, and not again in each crate that makes requests.
#[cold]
fn resume_boxed<'a>(
    channels: &'a Arc<Channels>,
    channel: Arc<Channel>,
    outbound: Outbound<'a>,
    blocked: Blocked,
) -> Resumed<'a> {
    Box::pin(resume(channels, channel, outbound, blocked))
}

/// Waits until the request is unblocked and resubmits it, until a connection accepts it. Cancel safe:
/// dropping the future releases everything that the request has acquired.
async fn resume<'a>(
    channels: &'a Arc<Channels>,
    mut channel: Arc<Channel>,
    mut outbound: Outbound<'a>,
    mut blocked: Blocked,
) -> Result<ResponseFuture, TransportError> {
    loop {
        match &blocked {
            Blocked::Evicted => channel = channels.successor(&channel),
            // The new connection will need the channel's maintenance task, the keeper.
            Blocked::Dialing(_) => channels.ensure_keeper(&channel),
            Blocked::Admission(_) | Blocked::Signing => {}
        }
        channel.unblock(&mut outbound, blocked).await?;
        let submit = |cx: &mut Context<'_>| Poll::Ready(channel.try_submit(&mut outbound, cx.waker()));
        match poll_fn(submit).await? {
            Progress::Submitted(submitted) => return Ok(submitted),
            Progress::Blocked(next) => blocked = next,
        }
    }
}

/// The panic message for polling a completed future.
const DONE: &str = "a call is not polled after its end";
