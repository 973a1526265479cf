//! The operations of the protocol: requests and their responses.

use std::sync::Arc;

use bytes::Bytes;
use rocketmq_transport::{
    CallOptions, Code, Command, Completed, Excerpt, FieldError, Header, IntoCallOptions, LateAnswer, Peer,
    Request, RequestFuture, Transport, TransportError,
};
use tokio::time::Instant;

use super::{code, proxy};
use crate::{
    compatibility::{Feature, ServerVersion},
    error::operation::OperationError,
    runtime::futures::{BoxFuture, boxed},
};

/// An operation: the header of its request, and the meaning of its responses.
pub(crate) trait Operation: Header + Sized {
    /// The request code.
    const CODE: Code;
    /// The server feature that the operation requires. [`call`] does not send the request to a server that
    /// lacks it: before 4.9.1, brokers ignore requests that they do not know.
    const FEATURE: Option<&'static Feature> = None;
    /// The content of a response that reports success.
    type Response;

    /// Reads `response`. `None` if its status does not indicate success.
    ///
    /// Admin operations with JSON bodies mark this `#[inline]`, so that their parsers are only compiled into
    /// programs that use them.
    fn decode_response(response: &Command) -> Option<Self::Response>;

    /// A fallback request for when `response` rejects this form of the request. [`call`] sends it once,
    /// without a body. Default: none.
    fn alternative(&self, _response: &Command) -> Option<Self> {
        None
    }

    /// Creates the request.
    fn request(&self, body: Bytes) -> Request<'_> {
        Request { code: Self::CODE, header: self, body }
    }
}

/// A status other than success.
#[derive(Clone, Debug)]
pub(crate) struct ErrorStatus {
    pub(crate) code: Code,
    /// An excerpt of the peer's text.
    pub(crate) remark: Arc<str>,
}

impl From<ErrorStatus> for OperationError {
    fn from(ErrorStatus { code, remark }: ErrorStatus) -> Self {
        Self::Answer { code, remark }
    }
}

/// Reads the response to an operation.
pub(crate) fn read<O: Operation>(response: &Command) -> Result<O::Response, ErrorStatus> {
    O::decode_response(response).ok_or_else(|| status_of(O::CODE, response))
}

/// The status of the failed `response` to `request`, with the proxy's reports of outages translated.
#[cold]
fn status_of(request: Code, response: &Command) -> ErrorStatus {
    let status = error_status(response);
    if proxy::is_from_proxy(response)
        && let Some((code, remark)) = proxy::status(request, status.code, &status.remark)
    {
        return ErrorStatus { code, remark };
    }
    status
}

/// Sends a request to `peer` and reads the response. If the peer is going away, the request is sent once more
/// on a new connection.
pub(crate) async fn call<O: Operation>(
    transport: &Transport,
    peer: &Peer,
    operation: &O,
    body: Bytes,
    options: impl IntoCallOptions,
) -> Result<O::Response, OperationError> {
    let options = options.into_call_options(Instant::now());
    if let Some(feature) = O::FEATURE {
        server_version(transport, peer, options).await?.require(feature)?;
    }
    let mut completed = exchange(transport, peer, operation.request(body), options).await?;
    if let Some(alternative) = operation.alternative(&completed.response) {
        completed = exchange(transport, peer, alternative.request(Bytes::new()), options).await?;
    }
    Ok(read::<O>(&completed.response)?)
}

/// [`Transport::call_with_resend`], compiled once for all operations.
pub(crate) fn exchange<'a>(
    transport: &'a Transport,
    peer: &'a Peer,
    request: Request<'a>,
    options: CallOptions,
) -> BoxFuture<'a, Result<Completed, TransportError>> {
    boxed(transport.call_with_resend(peer, request, options))
}

/// The version of the broker or proxy at `peer`, for a request with `options`. An error's certainty is never
/// `Unknown`.
///
/// If the connection has not received a response yet, this sends a [`probe_request`] to learn the version.
pub(crate) fn server_version<'a>(
    transport: &'a Transport,
    peer: &'a Peer,
    options: CallOptions,
) -> BoxFuture<'a, Result<ServerVersion, TransportError>> {
    boxed(async move { transport.peer_version(peer, probe_request(), options).await.map(ServerVersion) })
}

/// A heartbeat without groups. Every broker and proxy responds to it at once, whatever the client is
/// authorised to do, and registers nothing.
pub(crate) fn probe_request() -> Request<'static> {
    let body = Bytes::from_static(
        br#"{"clientID":"version@noshare","consumerDataSet":[],"heartbeatFingerprint":0,"producerDataSet":[],"withoutSub":false}"#,
    );
    Request { code: code::HEART_BEAT, header: &(), body }
}

/// Sends `request` once. If the future is dropped or fails while the response may still arrive, `on_late`
/// gets a handle to the late response.
pub(crate) async fn call_keeping_late(
    transport: &Transport,
    peer: &Peer,
    request: Request<'_>,
    options: CallOptions,
    on_late: impl FnMut(LateAnswer),
) -> Result<Completed, TransportError> {
    let mut pending = PendingCall { call: transport.call(peer, request, options), on_late };
    let result = (&mut pending.call).await;
    match &result {
        Ok(done) if done.response.code() == Code::GO_AWAY => transport.leave(peer, done.generation),
        Ok(_) => {}
        Err(error) => error.late_answer().cloned().into_iter().for_each(&mut pending.on_late),
    }
    result
}

struct PendingCall<C: RequestFuture, F: FnMut(LateAnswer)> {
    call: C,
    on_late: F,
}

impl<C: RequestFuture, F: FnMut(LateAnswer)> Drop for PendingCall<C, F> {
    fn drop(&mut self) {
        self.call.abandon().into_iter().for_each(&mut self.on_late);
    }
}

#[cold]
pub(crate) fn error_status(response: &Command) -> ErrorStatus {
    let code = response.code();
    let remark: Arc<str> = Excerpt::text(&*response.remark().unwrap_or_default()).into_cow().into();
    ErrorStatus { code, remark }
}

/// A header that can be read from a received command.
pub(crate) trait DecodeHeader: Sized {
    /// Reads the header of `command`.
    ///
    /// # Errors
    ///
    /// A required field is missing, or a number cannot be parsed.
    fn decode(command: &Command) -> Result<Self, FieldError>;
}
