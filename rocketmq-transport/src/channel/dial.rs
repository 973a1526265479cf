//! The task that opens a channel's next connection.

use std::{
    io,
    sync::{Arc, Weak},
    thread,
};

use tokio::{sync::watch, time::Instant};
use tokio_util::{sync::CancellationToken, task::task_tracker::TaskTrackerToken};

use super::{
    connections::{DialResult, NewDial, timed_out},
    state::Channel,
};
use crate::{
    connect::{Connector, DialOptions, lookup_continues, until},
    connection::{self, Connection, ConnectionShared, Inbound},
    core::deadline::RequestDeadline,
    error::excerpt::ErrorChain,
    io::{peer::Peer, stream::Stream},
    runtime::panic::{UserCode, catch_async},
};

/// Spawns a dial. It continues even if every waiting request is dropped.
pub(super) fn start(channel: &Arc<Channel>, dial: NewDial) {
    let NewDial { result, cancel, alive } = dial;
    let guard = DialGuard { channel: Arc::downgrade(channel), result, cancel: cancel.clone(), _alive: alive };
    // Reset the stall meter, which is still watching an earlier dial if that dial's runtime is stalled.
    channel.dial_stalls.rest(Instant::now());
    channel.dial_stalls.watch(Instant::now());
    let until_cancelled = cancel.clone();
    let refused = channel.deps.tasks.spawn(async move {
        until_cancelled.run_until_cancelled(run(guard)).await;
    });
    if let Err(task) = refused {
        // The guard, which is dropped with the task, reports the reason.
        cancel.cancel();
        drop(task);
    }
}

async fn run(guard: DialGuard) {
    let Some(channel) = guard.channel.upgrade() else { return };
    let connector = Arc::clone(&channel.deps.connector);
    let peer = channel.peer.clone();
    let deadline = RequestDeadline::after(channel.deps.config.connect_timeout);
    let avoid = channel.connections.lock().backoff.avoid();
    channel.dial_progress.clear();
    let options = DialOptions { deadline, avoid, progress: channel.dial_progress.clone() };
    let stalls = Arc::clone(&channel.dial_stalls);
    // A dial must not keep alive a channel that nobody uses.
    drop(channel);
    tokio::select! {
        biased;
        never = stalls.run(|| true) => match never {},
        dialed = connect(&*connector, &peer, options) => guard.finish(dialed),
    }
}

/// Runs the connector, which may panic, and cancels it at the deadline.
async fn connect(connector: &dyn Connector, peer: &Peer, options: DialOptions) -> io::Result<Stream> {
    let deadline = options.deadline;
    let dial = async { until(deadline.at(), connector.connect(peer, options)).await };
    let dialed = catch_async(UserCode::Connector, dial).await?;
    dialed.unwrap_or_else(|| Err(timed_out(deadline.budget())))
}

/// Reports a dial's result, even if the dial panics, is cancelled or never runs.
struct DialGuard {
    channel: Weak<Channel>,
    result: watch::Sender<DialResult>,
    cancel: CancellationToken,
    _alive: TaskTrackerToken,
}

impl DialGuard {
    fn finish(&self, dialed: io::Result<Stream>) {
        let dialed = dialed.map_err(Arc::new);
        let result = self.channel.upgrade().map_or(Ok(()), |channel| settle(&channel, &self.result, dialed));
        self.result.send_replace(Some(result));
    }

    /// Called when the dial's runtime has shut down. Wakes the waiters, which then dial again in another
    /// runtime.
    fn abandon(&self) {
        let dial =
            self.channel.upgrade().and_then(|channel| channel.connections.lock().finish_dial(&self.result));
        drop(dial);
        self.result.send_replace(Some(Ok(())));
    }
}

impl Drop for DialGuard {
    fn drop(&mut self) {
        if let Some(channel) = self.channel.upgrade() {
            channel.dial_stalls.rest(Instant::now());
        }
        if self.result.borrow().is_some() {
            return;
        }
        if thread::panicking() {
            self.finish(Err(io::Error::other("the dial panicked")));
        } else if self.cancel.is_cancelled() {
            self.finish(Err(io::Error::other("no tokio runtime is available to open a connection")));
        } else {
            self.abandon();
        }
    }
}

/// Makes a new stream the current connection, or starts the backoff after a failure. Does neither if the dial
/// was cancelled, by its timeout or a close.
fn settle(
    channel: &Arc<Channel>,
    result: &watch::Sender<DialResult>,
    dialed: Result<Stream, Arc<io::Error>>,
) -> Result<(), Arc<io::Error>> {
    let now = Instant::now();
    let opened = dialed.map(|stream| open(channel, stream, now));
    let mut connections = channel.connections.lock();
    let dial = connections.finish_dial(result);
    let is_wanted = dial.is_some() && !channel.deps.closed.is_closed();
    let cause = connections.backoff.cause();
    let mut earlier = 0;
    match &opened {
        _ if !is_wanted => {}
        Ok((connection, _)) => {
            earlier = connections.add(connection);
            channel.current.store(Some(Arc::clone(connection)));
        }
        // The dial has waited for its whole timeout, and the next one adds no load: it joins the same lookup.
        Err(error) if lookup_continues(error) => {}
        Err(error) => connections.backoff.fail(Arc::clone(error), now, &channel.deps.config),
    }
    drop(connections);
    drop((cause, dial));
    if !is_wanted {
        return Ok(());
    }
    let result = match opened {
        Ok((_, task)) => {
            channel.deps.metrics.connected(earlier);
            let alive = channel.deps.tasks.token();
            // Spawn on the current runtime, which owns the socket.
            tokio::spawn(async move {
                task.await;
                drop(alive);
            });
            Ok(())
        }
        Err(error) => {
            channel.deps.metrics.dial_failed();
            tracing::info!(peer = %channel.peer, error = %ErrorChain::new(&*error), "dial failed");
            // Without an error, the requests that have time left dial again.
            if lookup_continues(&error) { Ok(()) } else { Err(error) }
        }
    };
    channel.keeper.notify();
    result
}

fn open(
    channel: &Channel,
    stream: Stream,
    now: Instant,
) -> (Arc<Connection>, impl Future<Output = ()> + Send + 'static) {
    let config = Arc::clone(&channel.deps.config);
    let pending = Arc::clone(&channel.deps.pending);
    let keeper = Arc::clone(&channel.keeper);
    let heads = Arc::clone(&channel.heads);
    let shared = ConnectionShared::new(config, pending, keeper, heads, now);
    let handler = channel.deps.handler.clone();
    let budget = channel.deps.peer_requests.peer();
    let inbound = Inbound::new(channel.peer.clone(), handler, budget, channel.deps.tasks.token());
    connection::open(stream, shared, inbound)
}
