//! Requests that only show whether a broker responds. They register nothing.

use std::time::Duration;

use rocketmq_transport::{CallOptions, Class, Peer, RequestDeadline, Transport, TransportError};

use crate::{
    cluster::time_limit::{self, until_silence},
    protocol::operation::probe_request,
    runtime::futures::{BoxFuture, boxed},
};

/// Sends a probe to `broker`. The status of the response does not matter. A failure is not logged.
pub(crate) fn probe<'a>(
    transport: &'a Transport,
    broker: &'a Peer,
    deadline: RequestDeadline,
) -> BoxFuture<'a, Result<(), TransportError>> {
    boxed(async move { transport.call(broker, probe_request(), probe_options(deadline)).await.map(drop) })
}

/// Whether a message could be lost with the connection to `broker`: nothing was received for longer than [`MAX_SILENCE`], or the last
/// connection was lost before its first response, although the broker had responded before.
pub(crate) fn is_doubtful(transport: &Transport, broker: &Peer) -> bool {
    transport.needs_check(broker, MAX_SILENCE)
}

/// Checks a doubtful connection with a probe. Without a response by `deadline`, the next request opens another one.
pub(crate) fn check_connection<'a>(
    transport: &'a Transport,
    broker: &'a Peer,
    deadline: RequestDeadline,
) -> BoxFuture<'a, ()> {
    boxed(async move {
        transport.check_connection(broker, probe_request(), MAX_SILENCE, deadline).await;
    })
}

/// The options of a request that does not wait behind messages. It waits for its turn, since a client may have more groups than control
/// requests at a time.
pub(crate) fn control_options() -> CallOptions {
    let mut options = until_silence();
    options.class = Class::Control;
    options
}

/// The options of a probe. It does not wait for its turn, since that time would count against the broker.
pub(super) fn probe_options(deadline: RequestDeadline) -> CallOptions {
    let mut options = CallOptions::from(deadline);
    // A slow broker may miss the short deadline. It keeps its connection, with which members would lose their registration.
    options.suspend = time_limit::MAX_SILENCE.saturating_sub(deadline.budget());
    options.class = Class::Control;
    options
}

/// How long a connection may be silent before it counts as doubtful. The shortest idle limits of load balancers in common use are 50 s
/// (examples of HAProxy) and 60 s (AWS, nginx). Heartbeats are answered every 30 s, so only a connection that missed one is silent for longer.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(45);
