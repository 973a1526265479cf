//! Records for the tests of record, lane and table.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::*;
use crate::{
    codec::{
        EncodeOptions, FrameLimits,
        command::{Code, Response},
        decode_frame,
    },
    core::{
        budget::{BudgetTree, Class, Cost, PeerBudget, fixture::uniform_limits},
        deadline::{ExpiryPolicy, RequestDeadline},
    },
};

/// The budget that a test's records are charged to, and the instant from which the test counts its
/// milliseconds.
#[derive(Debug)]
pub(crate) struct Fixture {
    tree: BudgetTree,
    peer: PeerBudget,
    start: Instant,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let tree = BudgetTree::new(uniform_limits(1_000, 1_000_000));
        let peer = tree.peer();
        Self { tree, peer, start: Instant::now() }
    }

    /// `ms` milliseconds after the start.
    pub(crate) fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    /// The terms of a data call whose deadline is `ms` after the start.
    pub(crate) fn terms(&self, ms: u64) -> Terms {
        Terms {
            code: Code(310),
            bytes: FRAME_BYTES + RECORD_BYTES,
            class: Class::Data,
            kind: Kind::Call,
            deadline: RequestDeadline::from(self.start, Duration::from_millis(ms)),
            expiry: ExpiryPolicy::AtDeadline,
            start_by: None,
            overdue_at: None,
            suspend: Duration::ZERO,
        }
    }

    /// A queued record with one permit for itself and one for its frame.
    pub(crate) fn record(&self, opaque: i32, terms: Terms) -> Arc<RequestRecord> {
        let cost = Cost { requests: 1, bytes: RECORD_BYTES + FRAME_BYTES };
        let mut permit =
            self.peer.try_acquire(terms.class, cost, self.start).expect("the budget has capacity");
        let frame_permit = permit.split_bytes(FRAME_BYTES);
        let body = Bytes::from_static(&[0; FRAME_BYTES as usize - 8]);
        let frame = Frame { head: vec![0; 8], body, permit: frame_permit };
        let clock = StageClock::start(Stage::BeforeWrite, self.start);
        Arc::new(RequestRecord::new(Opaque(opaque), terms, frame, permit, clock, Waker::noop()))
    }

    /// The number of requests and of bytes that the records and their frames are charged for.
    pub(crate) fn used(&self) -> (u64, u64) {
        let (_, classes) = self.peer.used();
        (classes.iter().map(|used| used.requests).sum(), classes.iter().map(|used| used.bytes).sum())
    }

    pub(crate) fn assert_idle(&self) {
        assert_eq!(self.used(), (0, 0));
        assert!(self.tree.used().is_idle());
    }
}

/// A decoded response with this opaque.
pub(crate) fn response(opaque: i32) -> Command {
    let response = Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() };
    let limits = FrameLimits::default();
    let frame = response.encode(Opaque(opaque), EncodeOptions::default(), &limits).expect("a small response");
    decode_frame(&mut frame[..].into(), &limits).expect("a valid frame").expect("a complete frame")
}

/// Applies a response with opaque 1 to `record`. `None` if it is unsolicited.
pub(crate) fn respond(record: &RequestRecord, now: Instant) -> Option<Effect> {
    record.respond(response(1), now, &mut Vec::new()).ok()
}

/// Takes the frame of `record`, which must be queued, for one poll of the socket.
pub(crate) fn offered(record: &RequestRecord, now: Instant) -> Frame {
    record.offer(now).expect("the record is queued")
}

/// How much of an offered frame the socket accepted: [`Accepted`] without the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SocketWrite {
    Nothing,
    Some,
    All,
}

impl SocketWrite {
    /// The report of this write about `frame`.
    pub(crate) fn of(self, frame: Frame) -> Accepted {
        match self {
            Self::Nothing => Accepted::Nothing(frame),
            Self::Some => Accepted::Some,
            Self::All => Accepted::All,
        }
    }
}

/// Settles an offered frame. Returns the effect, and whether a response was unsolicited.
pub(crate) fn settle(record: &RequestRecord, accepted: Accepted, now: Instant) -> (Effect, bool) {
    let (effect, unsolicited) = record.settle(accepted, now);
    (effect, unsolicited.is_some())
}

/// Whether `record` is a tombstone whose response is still pending.
pub(crate) fn is_tombstone(record: &RequestRecord) -> bool {
    matches!(record.late_response(), LateResponse::Pending)
}

/// Takes the outcome of `record`, if there is one that was not collected.
pub(crate) fn outcome(record: &RequestRecord) -> Option<(Outcome, StageClock)> {
    match record.poll_outcome(&Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => Some(outcome),
        Poll::Pending => None,
    }
}

/// The bytes that are charged for a frame.
pub(crate) const FRAME_BYTES: u64 = 30;
/// The bytes that are charged for a record without its frame.
pub(crate) const RECORD_BYTES: u64 = 70;
