//! The driver task, which supervises a connection's reader and writer and shuts the connection down.
//!
//! When the socket fails, the driver records the cause, refuses new requests, stops the writer, reads the
//! remaining input, and only then fails the pending requests.

use std::sync::Arc;

use tokio::{
    io::AsyncWriteExt,
    task::JoinError,
    time::{Instant, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::{
    handle::{Connection, Stop},
    reader::{ReadEnd, Reader},
    writer::{WriteEnd, Writer},
};
use crate::{
    core::{
        budget::Class,
        failure::{CloseCause, RetireReason},
    },
    io::stream::WriteHalf,
};

/// Runs the reader and writer until either exits or the connection is stopped, then closes the connection.
///
/// The guard is created outside the future, because the future may never be polled.
pub(super) fn drive(
    connection: Arc<Connection>,
    reader: Reader,
    writer: Writer,
) -> impl Future<Output = ()> + Send {
    let shared = Arc::clone(&connection.shared);
    let guard = EndGuard { connection, cause: CloseCause::Aborted };
    async move {
        let cancel = |record: &Arc<_>, limit, now| match shared.overtime(record, limit, now) {
            Some(next) => {
                shared.table.postpone(record, next);
                shared.deadlines.notify_earlier();
            }
            None => shared.cancel(record, limit, now),
        };
        // Long polls are pending for as long as a consumer runs, and must not keep an idle process awake.
        let is_awaited = || shared.table.has_pending(|record| record.terms.class != Class::LongPoll);
        tokio::select! {
            never = shared.stalls.run(is_awaited) => match never {},
            () = run(guard, reader, writer) => {}
            never = shared.watch_writes() => match never {},
            never = shared.deadlines.run(&shared.table, &shared.liveness, cancel) => match never {},
        }
    }
}

/// Shuts down in this order: record the cause, refuse new requests, stop the writer and await its final
/// count, read what the socket holds, and only then fail the pending requests.
async fn run(mut guard: EndGuard, reader: Reader, writer: Writer) {
    let connection = Arc::clone(&guard.connection);
    let stop_reader = CancellationToken::new();
    let mut reader = tokio::spawn(reader.run(stop_reader.clone()).in_current_span());
    let mut writer = tokio::spawn(writer.run().in_current_span());
    let mut read_end = None;
    let mut write_end = None;
    tokio::select! {
        () = connection.stopping.cancelled() => {}
        end = &mut reader => read_end = Some(end),
        end = &mut writer => write_end = Some(end),
    }
    let stop = connection.stop_requested();
    guard.cause = connection.explain(cause_of(stop, read_end.as_ref(), write_end.as_ref()));
    let (peer, cause) = (&connection.shared.keeper.peer, &guard.cause);
    if matches!(cause, CloseCause::Closed | CloseCause::Retired(RetireReason::Closed)) {
        tracing::debug!(%peer, %cause, "connection closing");
    } else {
        tracing::info!(%peer, %cause, "connection closing");
    }
    // Record the cause before refusing requests, so that a request looking for another connection can see why
    // this one failed.
    connection.set_closing(guard.cause.clone(), Instant::now());
    connection.shared.close_table(&guard.cause);
    connection.shared.lanes.close();
    let write_end = match write_end {
        Some(end) => end,
        None => writer.await,
    };
    let until = stop.and_then(|stop| stop.linger).map(|linger| Instant::now() + linger);
    let write_half = write_end.ok().map(|(_, half)| half);
    let write_half = connection.no_linger.run_until_cancelled(shut_down(write_half, until)).await.flatten();
    stop_reader.cancel();
    let read_end = match read_end {
        Some(end) => end,
        None => reader.await,
    };
    if let Ok(ReadEnd::Stopped(reader)) = read_end {
        match until {
            Some(until) => {
                let _ = connection.no_linger.run_until_cancelled(reader.read_to_end(until)).await;
            }
            None => reader.read_available().await,
        }
    }
    drop(write_half);
    drop(guard);
}

/// The close cause, taken from the stop request or from the task that exited first.
fn cause_of(
    stop: Option<&Stop>,
    read_end: Option<&Result<ReadEnd, JoinError>>,
    write_end: Option<&Result<(WriteEnd, WriteHalf), JoinError>>,
) -> CloseCause {
    if let Some(stop) = stop {
        return stop.cause.clone();
    }
    match (read_end, write_end) {
        (Some(Ok(ReadEnd::Failed(cause))), _) | (_, Some(Ok((WriteEnd::Failed(cause), _)))) => cause.clone(),
        (Some(Err(error)), _) | (_, Some(Err(error))) if error.is_panic() => CloseCause::Panicked,
        _ => CloseCause::Aborted,
    }
}

/// Shuts our side down if there is time for it, so that the peer reads the end of the stream.
async fn shut_down(half: Option<WriteHalf>, until: Option<Instant>) -> Option<WriteHalf> {
    let (Some(mut half), Some(until)) = (half, until) else { return None };
    // A peer that does not accept our last bytes in time is closed all the same.
    let _ = timeout_at(until, half.shutdown()).await;
    Some(half)
}

/// Fails all pending requests when dropped, however the driver task exits.
struct EndGuard {
    connection: Arc<Connection>,
    cause: CloseCause,
}

impl Drop for EndGuard {
    fn drop(&mut self) {
        let connection = &self.connection;
        let at = Instant::now();
        connection.set_closing(self.cause.clone(), at);
        connection.shared.close(&self.cause, at);
        connection.set_ended();
        // Notify the channel's maintenance task (the keeper) last, so that it sees the connection as closed.
        connection.shared.keeper.notify();
    }
}
