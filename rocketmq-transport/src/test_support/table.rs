//! The pending table without connections.

use std::{
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;

use super::responses::encoded_success;
use crate::{
    codec::{
        Command, FrameLimits,
        command::{Code, Opaque},
        decode_frame,
    },
    config::TransportConfig,
    connection::{ConnectionShared, KeeperSignal},
    core::{
        budget::{BudgetTree, Class, Cost, PeerBudget, Permit},
        deadline::{ExpiryPolicy, RequestDeadline},
        failure::RetireReason,
        generation::PendingRequestOwner,
        pending::{PendingRequestTable, Unmatched},
        request::{Accepted, Cancellation, Frame, Kind, Outcome, RequestRecord, Terms},
        stage::{Stage, StageClock},
    },
    observe::Metrics,
};

/// The pending table of a transport, without connections.
///
/// Requires the `test-support` feature.
///
/// A test can deliver a response under any owner, even one issued by another table, which a
/// [`Transport`](crate::Transport) never does.
#[derive(Debug)]
pub struct PendingTable {
    pending: Arc<PendingRequestTable>,
    config: TransportConfig,
    budget: PeerBudget,
}

/// The outcome of a response.
///
/// Requires the `test-support` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    /// The response completed a request.
    Completed,
    /// The response arrived this long after its request was abandoned.
    Late(Duration),
    /// The response matches neither a pending request nor a tombstone.
    Unsolicited {
        /// Whether the generation has ever used the opaque.
        ever_used: bool,
    },
    /// This table did not issue the owner.
    ForeignOwner,
}

impl PendingTable {
    /// An empty table under the limits of `config`.
    #[must_use]
    pub fn new(config: TransportConfig) -> Self {
        let budget = BudgetTree::new(config.limits()).peer();
        Self { pending: Arc::new(PendingRequestTable::new()), config, budget }
    }

    /// Opens a generation, whose first request has `first_opaque`.
    #[must_use]
    pub fn open(&self, first_opaque: i32) -> Generation<'_> {
        let config = Arc::new(TransportConfig { first_opaque, ..self.config.clone() });
        let shared = ConnectionShared::new(
            config,
            Arc::clone(&self.pending),
            Arc::new(KeeperSignal::new("table:1".parse().expect("an address"), Metrics::new())),
            Arc::default(),
            Instant::now(),
        );
        Generation { shared, budget: &self.budget }
    }

    /// Admits one data request of `bytes` bytes. `None` if it exceeds the budget.
    #[must_use]
    pub fn admit(&self, bytes: u64) -> Option<Permit> {
        self.budget.try_acquire(Class::Data, Cost { requests: 1, bytes }, Instant::now()).ok()
    }

    /// Completes the request with `owner` and `opaque` with an empty response.
    #[must_use]
    pub fn complete(&self, owner: PendingRequestOwner, opaque: Opaque) -> Completion {
        let mut frame = BytesMut::from(&encoded_success(opaque)[..]);
        let response = decode_frame(&mut frame, &FrameLimits::default());
        self.complete_with(owner, response.ok().flatten().expect("what was encoded is a whole frame"))
    }

    /// Completes the request with `owner` and the opaque of `response`.
    #[must_use]
    pub fn complete_with(&self, owner: PendingRequestOwner, response: Command) -> Completion {
        let unmatched = match self.pending.of(owner) {
            Ok(table) => table.complete_one(response, Instant::now()).0,
            Err(unmatched) => Some(unmatched),
        };
        match unmatched {
            None => Completion::Completed,
            Some(Unmatched::Late { by }) => Completion::Late(by),
            Some(Unmatched::Unsolicited { ever_used }) => Completion::Unsolicited { ever_used },
            Some(Unmatched::ForeignOwner) => Completion::ForeignOwner,
        }
    }

    /// Whether no permit of the table's budget is in use.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.budget.is_idle()
    }
}

/// One connection's part of a [`PendingTable`].
///
/// Requires the `test-support` feature.
#[derive(Debug)]
pub struct Generation<'a> {
    shared: ConnectionShared,
    budget: &'a PeerBudget,
}

impl<'a> Generation<'a> {
    /// The owner of its requests in the table.
    #[must_use]
    pub fn owner(&self) -> PendingRequestOwner {
        self.shared.owner()
    }

    /// Registers a request with the next opaque. Its frame counts as written. `None` if the generation is
    /// retired or the budget is used up.
    #[must_use]
    pub fn register(&'a self, deadline: RequestDeadline) -> Option<PendingRequest<'a>> {
        let now = Instant::now();
        let record = self.admit(deadline, now)?;
        self.shared.table.register(&record, now).ok()?;
        if let Some(frame) = record.offer(now) {
            drop(frame);
            drop(record.settle(Accepted::All, now));
        }
        Some(PendingRequest { record, shared: &self.shared })
    }

    /// Registers a request with the next opaque and queues its frame, which is never written. `None` if the
    /// generation is retired or the budget is used up.
    #[must_use]
    pub fn queue(&'a self, deadline: RequestDeadline) -> Option<PendingRequest<'a>> {
        let now = Instant::now();
        let record = self.admit(deadline, now)?;
        self.shared.submit(&record, now).ok()?;
        Some(PendingRequest { record, shared: &self.shared })
    }

    /// Retires the generation: it accepts no more requests.
    pub fn retire(&self) {
        self.shared.retire(RetireReason::Silence, Instant::now());
    }

    /// Admits a request and gives it the next opaque.
    fn admit(&self, deadline: RequestDeadline, now: Instant) -> Option<Arc<RequestRecord>> {
        let opaque = self.shared.table.next_opaque()?;
        let terms = Terms {
            code: Code(0),
            bytes: 0,
            class: Class::Data,
            kind: Kind::Call,
            deadline,
            expiry: ExpiryPolicy::AtDeadline,
            start_by: None,
            overdue_at: None,
            suspend: Duration::ZERO,
        };
        let cost = Cost { requests: 1, bytes: 1 };
        let mut permit = self.budget.try_acquire(Class::Data, cost, now).ok()?;
        let frame = Frame { head: Vec::new(), body: Bytes::new(), permit: permit.split_bytes(1) };
        let clock = StageClock::start(Stage::BeforeWrite, now);
        Some(Arc::new(RequestRecord::new(opaque, terms, frame, permit, clock, Waker::noop())))
    }
}

/// One request of a [`Generation`].
///
/// Requires the `test-support` feature.
#[derive(Debug)]
pub struct PendingRequest<'a> {
    record: Arc<RequestRecord>,
    shared: &'a ConnectionShared,
}

impl PendingRequest<'_> {
    /// The request's opaque.
    #[must_use]
    pub fn opaque(&self) -> Opaque {
        self.record.opaque
    }

    /// Fails the request as if its deadline had passed.
    pub fn expire(&self) {
        self.shared.cancel(&self.record, Cancellation::DeadlineExpired, Instant::now());
    }

    /// Takes the response, or the stage in which the request failed. Returns `None` while the request is in
    /// flight and after the outcome has been taken.
    #[must_use]
    pub fn outcome(&self) -> Option<Result<Command, Stage>> {
        match self.record.poll_outcome(&Context::from_waker(Waker::noop())) {
            Poll::Ready((Outcome::Answered(response), _)) => Some(Ok(response)),
            Poll::Ready((Outcome::Failed { stage, .. }, _)) => Some(Err(stage)),
            Poll::Ready((Outcome::Written, _)) | Poll::Pending => None,
        }
    }
}
