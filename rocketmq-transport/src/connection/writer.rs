//! The writer task, the only owner of the write half.
//!
//! The writer takes frames from the write queues (lanes) and offers them to the socket for one poll at a
//! time. It then settles each frame by telling the request's record how much the socket accepted. Untouched
//! frames go back to their lane, where they can still be withdrawn. An offered frame cannot be withdrawn, so
//! a timeout or a cancellation during the poll takes effect only afterwards.

use std::{
    fmt,
    future::{Future, poll_fn},
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::AsyncWrite,
    time::{Instant, Sleep, sleep_until},
};

use super::{
    batch::{Batch, BatchEntry, Piece},
    shared::ConnectionShared,
};
use crate::{
    core::{
        budget::PermitBatch,
        failure::CloseCause,
        lane::Ready,
        request::{Accepted, Kind, RequestRecord},
    },
    io::stream::{WriteHalf, WriteReport},
};

/// Writes queued frames until it is stopped or fails.
pub(super) struct Writer {
    shared: Arc<ConnectionShared>,
    io: WriteHalf,
    write_report: WriteReport,
    /// How many bytes are offered per poll. It follows what the socket accepts, since laying out the rest is
    /// wasted work.
    window: usize,
    batch: Batch,
    /// Records taken from the lanes whose frames are not in the batch yet.
    records: Vec<Arc<RequestRecord>>,
    /// Small frames and heads, copied together so that one slice carries many.
    staging: Vec<u8>,
    /// The permits of finished frames.
    permits: PermitBatch,
    needs_flush: bool,
    /// One-way requests whose last bytes may still be in the buffer of a stream such as TLS. They count as
    /// written only after a flush, since a close would discard that buffer.
    unflushed: Vec<Arc<RequestRecord>>,
    /// When the socket last accepted something, or was first offered something.
    progress: Instant,
    limit: Pin<Box<Sleep>>,
}

/// Why the writer ended.
#[derive(Debug)]
pub(super) enum WriteEnd {
    /// The lanes were closed.
    Stopped,
    /// The socket failed or exceeded a limit.
    Failed(CloseCause),
}

impl Writer {
    pub(super) fn new(shared: Arc<ConnectionShared>, io: WriteHalf, write_report: WriteReport) -> Self {
        let now = Instant::now();
        Self {
            shared,
            io,
            write_report,
            window: max_window(write_report),
            batch: Batch::default(),
            records: Vec::new(),
            staging: Vec::new(),
            permits: PermitBatch::default(),
            needs_flush: false,
            unflushed: Vec::new(),
            progress: now,
            limit: Box::pin(sleep_until(now)),
        }
    }

    /// Runs until the writer stops or fails. After that, no more bytes of a partly written frame are sent.
    pub(super) async fn run(mut self) -> (WriteEnd, WriteHalf) {
        let end = loop {
            if self.batch.0.is_empty() && !self.needs_flush {
                let queued = match poll_fn(|cx| self.shared.lanes.poll_ready(cx)).await {
                    Ready::Frames(queued) => queued,
                    Ready::Closed => break WriteEnd::Stopped,
                    Ready::Shrink => {
                        (self.batch, self.records, self.staging, self.unflushed) = Default::default();
                        continue;
                    }
                };
                if queued < self.shared.table.pending() {
                    wait_for_callers(&self.shared, queued).await;
                }
                self.progress = Instant::now();
            }
            if let Err(end) = poll_fn(|cx| self.poll_batch(cx)).await {
                break end;
            }
        };
        if self.write_report == WriteReport::Exact {
            self.batch.0.iter().for_each(|entry| entry.record.mark_incomplete());
        }
        (end, self.io)
    }

    /// Polls the socket until it has made progress, and enforces the limits while it is blocked.
    fn poll_batch(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), WriteEnd>> {
        if self.shared.lanes.poll_closed(cx).is_ready() {
            return Poll::Ready(Err(WriteEnd::Stopped));
        }
        if self.shared.has_given_up_write() {
            // The connection only awaits late responses. Leave the bandwidth to its replacement.
            return Poll::Pending;
        }
        let now = Instant::now();
        // On a saturated link, further frames would keep the flush from ever ending.
        let polled =
            if self.unflushed.is_empty() { self.poll_frames(cx, now) } else { self.poll_flush(cx, now) };
        match polled {
            Poll::Ready(Ok(())) => {
                self.progress = now;
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Err(error)) => Poll::Ready(Err(WriteEnd::Failed(CloseCause::Io(Arc::new(error))))),
            Poll::Pending => {
                let calls = self.batch.0.iter().filter(|started| started.record.terms.kind == Kind::Call);
                self.shared.liveness.writes.mark_blocked(calls.count() as u64, now);
                if self.batch.0.front().is_some_and(|started| !started.record.is_being_written()) {
                    self.shared.liveness.writes.mark_abandoned(now);
                }
                self.poll_limits(cx).map(|cause| Err(WriteEnd::Failed(cause)))
            }
        }
    }

    /// Offers frames, anew for each poll of the socket. Flushes them once no frame is left.
    fn poll_frames(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        self.offer(now);
        if !self.batch.0.is_empty() {
            ready!(self.poll_write(cx, now))?;
        }
        if self.batch.0.is_empty() { self.poll_flush(cx, now) } else { Poll::Ready(Ok(())) }
    }

    /// Takes the next frames out of their records for one poll of the socket. They keep their slots in the
    /// lanes.
    fn offer(&mut self, now: Instant) {
        let room = self.window.saturating_sub(self.batch.remaining());
        if room == 0 {
            return;
        }
        self.shared.lanes.take(MAX_BATCH_FRAMES, room, &mut self.records);
        if !self.records.is_empty() {
            self.shared.mark_used(now);
        }
        for record in self.records.drain(..) {
            match record.offer(now) {
                Some(frame) => {
                    self.batch.0.push_back(BatchEntry { record, frame, accepted: 0, started: None });
                }
                None => self.shared.discard_taken(&record),
            }
        }
    }

    /// Polls the socket once with the batch, and applies the result.
    fn poll_write(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        let (polled, offered) = self.poll_socket(cx);
        let accepted = if let Poll::Ready(Ok(accepted)) = polled { accepted } else { 0 };
        if accepted > 0 {
            self.shared.liveness.writes.mark_progress();
            self.window = next_window(self.window, accepted, offered, max_window(self.write_report));
        }
        self.apply(accepted, offered, now);
        polled.map(|polled| match polled {
            Ok(0) => Err(io::ErrorKind::WriteZero.into()),
            polled => polled.map(drop),
        })
    }

    /// Polls one write. Also returns how many bytes were offered.
    fn poll_socket(&mut self, cx: &mut Context<'_>) -> (Poll<io::Result<usize>>, usize) {
        let pieces = self.batch.layout(&mut self.staging, self.window);
        let slices = Vec::from_iter(pieces.iter().map(|piece| {
            IoSlice::new(match piece {
                Piece::Staged(range) => &self.staging[range.clone()],
                Piece::InPlace(bytes) => bytes,
            })
        }));
        let all_staged = [IoSlice::new(&self.staging)];
        let slices = if slices.is_empty() { &all_staged[..] } else { &slices };
        let offered = if self.io.is_write_vectored() { slices } else { &slices[..1] };
        let len = offered.iter().map(|slice| slice.len()).sum();
        let polled = match offered {
            [slice] => Pin::new(&mut self.io).poll_write(cx, slice),
            slices => Pin::new(&mut self.io).poll_write_vectored(cx, slices),
        };
        (polled, len)
    }

    /// Settles every record of the batch, and keeps the frames that are started and not finished.
    fn apply(&mut self, accepted: usize, offered: usize, now: Instant) {
        let touched = match self.write_report {
            WriteReport::Exact => accepted,
            WriteReport::Offered => offered,
        };
        let started = self.batch.count_started(touched);
        let complete = self.batch.accept(accepted);
        let shared = &self.shared;
        let entries = &mut self.batch.0;
        let newly_started = entries.range(..started).filter(|entry| entry.started.is_none());
        shared.lanes.free_started(newly_started.map(|entry| &entry.record));
        if started < entries.len() {
            shared.lanes.put_back(entries.range(started..).map(|entry| &entry.record));
            for BatchEntry { record, frame, .. } in entries.drain(started..) {
                settle(shared, &record, Accepted::Nothing(frame), now);
            }
            // A caller may have abandoned its request during the offer and now be waiting for a late
            // response.
            shared.late.notify_waiters();
        }
        for entry in entries.range_mut(complete..) {
            if entry.started.is_none() {
                entry.started = Some(now);
                shared.partial_frames.start(entry.frame.permit.split_bytes(u64::MAX));
                settle(shared, &entry.record, Accepted::Some, now);
            }
        }
        for BatchEntry { record, frame, started, .. } in entries.drain(..complete) {
            if started.is_some() {
                shared.liveness.writes.mark_frame_finished();
                if let Some(permit) = shared.partial_frames.finish() {
                    self.permits.add(permit);
                }
            }
            if record.terms.kind == Kind::Oneway {
                shared.liveness.writes.mark_oneway_written();
            }
            if self.write_report == WriteReport::Offered && record.terms.kind == Kind::Oneway {
                // This has no effect on a frame that an earlier poll has started.
                settle(shared, &record, Accepted::Some, now);
                self.unflushed.push(Arc::clone(&record));
            } else if started.is_some() {
                shared.apply(&record, record.finish(now), now);
            } else {
                settle(shared, &record, Accepted::All, now);
            }
            tracing::trace!(peer = %self.shared.keeper.peer, opaque = record.opaque.0, bytes = frame.len(), "frame written");
            let (permit, head) = frame.into_parts();
            self.permits.add(permit);
            shared.heads.put(head);
        }
        self.permits.release();
        self.needs_flush |= started > 0;
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<io::Result<()>> {
        if self.needs_flush {
            ready!(Pin::new(&mut self.io).poll_flush(cx))?;
            self.needs_flush = false;
            self.shared.liveness.writes.mark_progress();
            for record in self.unflushed.drain(..) {
                self.shared.apply(&record, record.finish(now), now);
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Ready when the socket has accepted nothing for too long, or the started frame takes too long.
    fn poll_limits(&mut self, cx: &mut Context<'_>) -> Poll<CloseCause> {
        let config = &self.shared.config;
        let stall = config.max_write_stall;
        let write = config.max_frame_write;
        let mut first = (after(self.progress, stall), CloseCause::WriteStalled { limit: stall });
        if let Some(started) = self.batch.0.front().and_then(|front| front.started) {
            let limit = (after(started, write), CloseCause::FrameWriteTimeout { limit: write });
            if limit.0 < first.0 {
                first = limit;
            }
        }
        if self.limit.deadline() != first.0 {
            self.limit.as_mut().reset(first.0);
        }
        self.limit.as_mut().poll(cx).map(|()| first.1)
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("batch", &self.batch.0.len()).finish_non_exhaustive()
    }
}

/// Yields so that callers that just received responses can add their next requests to the `queued` ones. One
/// write then carries many frames.
async fn wait_for_callers(shared: &ConnectionShared, queued: usize) {
    tokio::task::yield_now().await;
    if shared.lanes.len() >= queued + BURST_FRAMES {
        tokio::task::yield_now().await;
    }
}

/// Tells a record how much of its offered frame was accepted, and applies the resulting effect.
#[inline]
fn settle(shared: &ConnectionShared, record: &Arc<RequestRecord>, accepted: Accepted, now: Instant) {
    let (effect, unsolicited) = record.settle(accepted, now);
    shared.apply(record, effect, now);
    if let Some(response) = unsolicited {
        shared.reject_response(&response);
    }
}

const fn max_window(write_report: WriteReport) -> usize {
    match write_report {
        WriteReport::Exact => MAX_BATCH_BYTES,
        WriteReport::Offered => MAX_OFFERED_BYTES,
    }
}

/// Doubles the window, up to `max`, if the socket took all of it. Halves it if the socket took less than half
/// of what it was offered.
fn next_window(window: usize, accepted: usize, offered: usize, max: usize) -> usize {
    if accepted >= window {
        (2 * window).min(max)
    } else if accepted < offered / 2 {
        (window / 2).max(MIN_WINDOW)
    } else {
        window
    }
}

/// `start + limit`, or an instant too far away to matter.
fn after(start: Instant, limit: Duration) -> Instant {
    start.checked_add(limit).unwrap_or_else(|| start + FAR)
}

/// The limits for one batch. The last frame may cross the byte limit, in which case only part of it is
/// offered.
const MAX_BATCH_FRAMES: usize = 256;
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Tokio resumes a yielded task after polling 61 others. If a yield produced this many frames, more callers
/// are probably ready.
const BURST_FRAMES: usize = 48;
/// The minimum number of bytes offered, however little the socket takes.
const MIN_WINDOW: usize = 1 << 10;
/// The most bytes offered in one write to a stream whose write count is not exact: all of them count as
/// accepted.
const MAX_OFFERED_BYTES: usize = 16 << 10;
const FAR: Duration = Duration::from_hours(365 * 24);
