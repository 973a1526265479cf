//! Resends requests that a server refuses because it is shutting down.

use std::{mem, sync::Arc};

use tokio::time::Instant;

use super::{call::Call, channels::Channels};
use crate::{
    channel::Success,
    codec::command::{Code, Request},
    config::options::CallOptions,
    core::{failure::RetireReason, request::Kind},
    error::TransportError,
    io::peer::Peer,
};

/// Makes a call, and resends it once on a new connection if the server is going away. Such a server has not
/// carried out the request. Cancellation behaves as for a plain call.
pub(crate) async fn call_with_resend(
    channels: &Arc<Channels>,
    peer: &Peer,
    request: Request<'_>,
    mut options: CallOptions,
) -> Result<Success, TransportError> {
    let mut is_resent = false;
    loop {
        let call = Call::new(channels, peer, request.clone(), Kind::Call, options, |success| success);
        let success = call.await?;
        if success.response.as_ref().is_none_or(|response| response.code() != Code::GO_AWAY) {
            return Ok(success);
        }
        channels.retire(peer, success.generation, RetireReason::GoingAway);
        let now = Instant::now();
        if mem::replace(&mut is_resent, true) || options.deadline_from(now).is_expired(now) {
            return Ok(success);
        }
        options.clock = Some(success.clock);
    }
}
