//! Probes, which check whether a connection reaches a server and which version that server runs.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{call::Call, channels::Channels};
use crate::{
    channel::Success,
    codec::command::Request,
    config::options::CallOptions,
    connect::until,
    core::{
        budget::Class,
        deadline::RequestDeadline,
        failure::RetireReason,
        request::Kind,
        stage::{Stage, StageClock},
    },
    error::TransportError,
    io::peer::Peer,
};

/// Sends `probe` if the connection to `peer` [needs a check](crate::Transport::needs_check). Without a
/// response by `deadline` the connection is retired. Concurrent callers share one probe. Cancel safe.
pub(crate) async fn check_connection(
    channels: &Arc<Channels>,
    peer: &Peer,
    probe: Request<'_>,
    max_silence: Duration,
    deadline: RequestDeadline,
) {
    let Some(channel) = channels.existing(peer) else { return };
    let Some(_turn) = until(deadline.at(), channel.probe_turn()).await else { return };
    if !channel.needs_check(max_silence, Instant::now()) {
        return;
    }
    let mut options = CallOptions::from(deadline);
    options.class = Class::Control;
    let call = Call::new(channels, peer, probe, Kind::Call, options, drop);
    if let Err(error) = call.await
        && let Some(generation) = error.generation()
    {
        channels.retire(peer, generation, RetireReason::Silence);
    }
}

/// The [version](crate::Transport::peer_version) of `peer`, for a request with `options`. Sends `probe`
/// unless it is known. Cancel safe.
pub(crate) async fn peer_version(
    channels: &Arc<Channels>,
    peer: &Peer,
    probe: Request<'_>,
    mut options: CallOptions,
) -> Result<i32, TransportError> {
    if let Some(version) = channels.peer_version(peer) {
        return Ok(version);
    }
    let began = Instant::now();
    options.suspend = Duration::ZERO;
    options.deadline = options.start_by.map_or(options.deadline, |at| options.deadline.capped_at(at));
    let version = |success: Success| success.response.map_or(0, |response| response.version().max(0));
    Call::new(channels, peer, probe, Kind::Call, options, version).await.map_err(|error| {
        let mut clock = options.clock.unwrap_or_else(|| StageClock::start(Stage::Connect, began));
        clock.enter(Stage::Connect, began);
        clock.stop(Instant::now());
        error.of_request_after_probe(clock)
    })
}
