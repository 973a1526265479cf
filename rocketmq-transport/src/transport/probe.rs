//! Checks of connections that may lead to no server.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{call::Call, channels::Channels};
use crate::{
    codec::command::Request,
    config::options::CallOptions,
    connect::until,
    core::{budget::Class, deadline::RequestDeadline, failure::RetireReason, request::Kind},
    io::peer::Peer,
};

/// Sends `probe` if the connection to `peer` [needs a check](crate::Transport::needs_check). Without a response by `deadline` the connection
/// is retired. Callers at the same time share one probe. Cancel safe.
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
    let call = Call::new(channels, peer, (probe, Kind::Call), options, drop);
    if let Err(error) = call.await
        && let Some(generation) = error.generation()
    {
        channels.retire(peer, generation, RetireReason::Silence);
    }
}
