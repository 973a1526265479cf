//! Sends the decisions about transactions: when they end, and when a broker asks.

mod ended;

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{
    Admission, CallOptions, Certainty, Command, Excerpt, Peer, RequestDeadline, Stage, Transport,
    TransportError,
};
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use self::ended::EndedTransactions;
pub use self::ended::UnconfirmedCommits;
use crate::{
    core::{
        registration::members::ClientMember,
        trace::{MessageTrace, TransactionTrace},
    },
    error::operation::OperationError,
    message::{
        namespace::Namespace,
        properties::PRODUCER_GROUP,
        received::{DecodeLimits, ReceivedMessage, decode},
    },
    observe::log::FailureLogger,
    protocol::{
        operation::{self, DecodeHeader, Operation},
        produce::{
            check_transaction::CheckTransaction,
            end_transaction::{AcceptedBy, EndTransaction},
        },
    },
};

/// The state of a transaction, as the application knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransactionState {
    /// Its message is to be delivered.
    Commit,
    /// Its message must never be delivered.
    Rollback,
    /// It is not decided yet. The broker asks again later.
    Unknown,
}

/// The function of an application that returns the state of a transaction.
pub(crate) type CheckFunction =
    Arc<dyn Fn(ReceivedMessage) -> Pin<Box<dyn Future<Output = TransactionState> + Send>> + Send + Sync>;

/// Decides the transactions of one producer.
pub(crate) struct TransactionChecker {
    pub(crate) member: ClientMember,
    pub(crate) namespace: Namespace,
    pub(crate) transport: Transport,
    pub(crate) log: FailureLogger,
    pub(crate) trace: Option<Arc<MessageTrace>>,
    /// Decides those that the producer has not ended itself.
    pub(crate) check: Option<CheckFunction>,
    pub(crate) decisions: Decisions,
}

/// The recent decisions of one producer.
#[derive(Default)]
pub(crate) struct Decisions {
    ended: Mutex<EndedTransactions>,
    /// Notified when there may be fewer unconfirmed commits.
    changed: Notify,
}

/// The checkers of a client. Cheap to clone. A checker ends with its producer.
#[derive(Clone)]
pub(crate) struct TransactionCheckers {
    checkers: Arc<Mutex<Vec<Weak<TransactionChecker>>>>,
    /// Has a permit for each byte of the bodies that are being checked. The transport limits only their compressed size.
    room: Arc<Semaphore>,
    /// Held by the one check that has decompressed its body and has no room for it yet.
    decoding: Arc<tokio::sync::Mutex<()>>,
}

impl Default for TransactionCheckers {
    fn default() -> Self {
        let room = Arc::new(Semaphore::new(MAX_CHECKED_BYTES as usize));
        Self { checkers: Arc::default(), room, decoding: Arc::default() }
    }
}

impl TransactionCheckers {
    /// Adds a checker, which is used until the returned reference is dropped.
    pub(crate) fn add(&self, checker: TransactionChecker) -> Arc<TransactionChecker> {
        let checker = Arc::new(checker);
        let mut checkers = self.checkers.lock().unwrap_or_else(PoisonError::into_inner);
        checkers.retain(|known| known.strong_count() > 0);
        checkers.push(Arc::downgrade(&checker));
        checker
    }

    /// The number of unconfirmed commits of all producers.
    pub(crate) fn unconfirmed_commits(&self) -> usize {
        self.all().iter().filter_map(|checker| checker.unconfirmed()).map(|commits| commits.count).sum()
    }

    /// Decides the transaction for which `broker` asks with `request`, and sends the decision.
    pub(crate) async fn check(&self, broker: &Peer, request: &Command) {
        if let Err(error) = self.decide(broker, request).await {
            tracing::warn!(peer = %broker, %error, "the transaction check of a broker cannot be read");
        }
    }

    async fn decide(&self, broker: &Peer, request: &Command) -> Result<(), String> {
        let header = CheckTransaction::decode(request).map_err(|error| error.to_string())?;
        let remembered = self.all().into_iter().find_map(|checker| {
            let decision = checker.ended().check(&header.message_id)?;
            Some((checker, decision))
        });
        // In boxes, so that checks are small while they wait.
        if let Some((checker, decision)) = remembered {
            Box::pin(checker.repeat(broker, header, decision)).await;
            return Ok(());
        }
        let (mut message, _room) = self.read(&header, request).await?;
        let Some((check, checker)) = message.property(PRODUCER_GROUP).and_then(|group| self.find(group))
        else {
            let message =
                "a transaction is undecided, and its producer group has no transaction checker here";
            tracing::warn!(peer = %broker, message_id = %Excerpt::name(&header.message_id), "{message}");
            return Ok(());
        };
        message.strip_namespace(&checker.namespace);
        // A shutdown waits for the decision.
        let _in_progress = checker.member.begin();
        let decision = match check(message.clone()).await {
            TransactionState::Commit => EndTransaction::COMMIT,
            TransactionState::Rollback => EndTransaction::ROLLBACK,
            TransactionState::Unknown => return Ok(()),
        };
        Box::pin(checker.answer(broker, header, decision, &message)).await;
        Ok(())
    }

    /// Decodes the message of a check, and waits for room for its body.
    async fn read(
        &self,
        header: &CheckTransaction<'_>,
        request: &Command,
    ) -> Result<(ReceivedMessage, SemaphorePermit<'_>), String> {
        let _turn = self.decoding.lock().await;
        let name = Arc::from(&*header.broker);
        let message = decode(request.body_bytes(), &name, DecodeLimits::default()).next();
        let message = message.ok_or("it has no message")?.map_err(|error| error.to_string())?;
        let bytes = u32::try_from(message.body().len()).unwrap_or(u32::MAX).min(MAX_CHECKED_BYTES);
        Ok((message, self.room.acquire_many(bytes).await.expect("the semaphore is never closed")))
    }

    /// The function of a running producer of `group`.
    fn find(&self, group: &str) -> Option<(CheckFunction, Arc<TransactionChecker>)> {
        let running = self.all().into_iter().filter(|checker| !checker.member.is_closed());
        let mut of_group =
            running.filter(|checker| checker.namespace.qualify(checker.member.group()) == group);
        of_group.find_map(|checker| Some((checker.check.clone()?, checker)))
    }

    fn all(&self) -> Vec<Arc<TransactionChecker>> {
        self.checkers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .iter()
            .filter_map(Weak::upgrade)
            .collect()
    }
}

impl TransactionChecker {
    /// Sends the end of a transaction, and remembers it for checks. Fails if the request was not written.
    pub(crate) async fn end(
        &self,
        broker: &Peer,
        end: &EndTransaction<'_>,
        timeout: Duration,
    ) -> Result<(), TransportError> {
        let forgotten = self.ended().add(&end.message_id, end.decision);
        if let Some(forgotten) = forgotten.filter(|count| count.is_power_of_two() && self.check.is_none()) {
            let group = &**self.member.group();
            tracing::warn!(
                group,
                forgotten,
                "too many commits are unconfirmed; the oldest need a transaction checker"
            );
        }
        let Err(error) = self.send(broker, end, timeout).await else { return Ok(()) };
        // An end that is reported as not sent must not take effect through a check.
        let has_failed = error.certainty() == Certainty::Unknown || self.ended().withdraw(&end.message_id);
        self.decisions.changed.notify_waiters();
        if has_failed { Err(error) } else { Ok(()) }
    }

    /// Waits until no remembered commit is unconfirmed. Cancel safe.
    pub(crate) async fn confirmed(&self) {
        loop {
            let changed = self.decisions.changed.notified();
            if !self.ended().awaits_checks() {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn unconfirmed(&self) -> Option<UnconfirmedCommits> {
        self.ended().unconfirmed()
    }

    /// Answers a check with a remembered decision.
    async fn repeat(&self, broker: &Peer, header: CheckTransaction<'_>, decision: i32) {
        let _in_progress = self.member.begin();
        if let Err(error) = self.send(broker, &self.end_of(header, decision), DECISION_TIMEOUT).await {
            self.log.record_request(&error);
        }
    }

    /// Sends a remembered decision. Fails if the request was not written.
    async fn send(
        &self,
        broker: &Peer,
        end: &EndTransaction<'_>,
        timeout: Duration,
    ) -> Result<(), TransportError> {
        if end.decision == EndTransaction::ROLLBACK {
            // It needs no confirmation: an undecided message is not delivered either.
            return self
                .transport
                .oneway(broker, end.request(Bytes::new()), options(timeout))
                .await
                .map(drop);
        }
        match operation::call(&self.transport, broker, end, Bytes::new(), options(timeout)).await {
            Ok(AcceptedBy::Proxy) if !end.is_checked => {}
            Ok(AcceptedBy::Proxy | AcceptedBy::Broker) => {
                self.ended().confirm(&end.message_id);
                self.decisions.changed.notify_waiters();
            }
            Err(OperationError::Transport(error)) if error.stage() < Stage::AwaitingResponse => {
                return Err(error);
            }
            Err(OperationError::Transport(error)) => self.log.record_request(&error),
            Err(error) => {
                if self.log.is_due(&format!("commits at {broker}")) {
                    tracing::warn!(peer = %broker, %error, "a commit was refused, and waits for the broker's check");
                }
            }
        }
        Ok(())
    }

    /// Answers a check with the decision of the application's function.
    async fn answer(
        &self,
        broker: &Peer,
        header: CheckTransaction<'_>,
        decision: i32,
        message: &ReceivedMessage,
    ) {
        let end = self.end_of(header, decision);
        match self.transport.oneway(broker, end.request(Bytes::new()), options(DECISION_TIMEOUT)).await {
            Ok(_) => {
                if let Some(trace) = &self.trace {
                    let (tag, keys) = (message.tag(), message.keys().collect());
                    let (group, topic) = (self.member.group(), message.topic());
                    trace.add(TransactionTrace { group, topic, tag, keys, broker, end: &end });
                }
            }
            Err(error) => self.log.record_request(&error),
        }
    }

    fn end_of<'a>(&'a self, header: CheckTransaction<'a>, decision: i32) -> EndTransaction<'a> {
        EndTransaction {
            group: self.namespace.qualify(self.member.group()),
            half_offset: header.half_offset,
            log_offset: header.log_offset,
            decision,
            is_checked: true,
            message_id: header.message_id,
            transaction_id: header.transaction_id,
            topic: header.topic,
            broker: header.broker,
        }
    }

    fn ended(&self) -> MutexGuard<'_, EndedTransactions> {
        // No code that can panic runs under the lock while the state is inconsistent.
        self.decisions.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for TransactionChecker {
    fn drop(&mut self) {
        if let Some(error) = self.unconfirmed() {
            tracing::warn!(group = &**self.member.group(), %error, "a producer has ended with unconfirmed commits");
        }
    }
}

/// Decisions come in bursts that exceed the limit of control requests. So they count as data, and wait for their turn.
fn options(timeout: Duration) -> CallOptions {
    let mut options = CallOptions::from(RequestDeadline::after(timeout));
    options.admission = Admission::Wait;
    options
}

impl fmt::Debug for TransactionCheckers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionCheckers").finish_non_exhaustive()
    }
}

/// The timeout of a decision, as in the Java client. If it is lost, the broker asks again.
const DECISION_TIMEOUT: Duration = Duration::from_secs(3);
/// The limit for the bodies that the checkers of a client have at the same time.
const MAX_CHECKED_BYTES: u32 = 32 << 20;
