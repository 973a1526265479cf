//! Transactions: messages that are delivered when they are committed.

use std::{fmt, sync::Arc, time::Duration};

use rocketmq_transport::{Peer, RequestDeadline, Stage, StageClock, TransportError, TransportErrorKind};
use tokio::time::Instant;

use super::{
    handle::Producer,
    outcome::{error::SendError, receipt::SendReceipt},
    policy::{options::SendOptions, retry::WhenUnreachable},
    send::single::send_half,
    state::ProducerState,
};
use crate::{
    cluster::retry::{BrokerRetry, call_options},
    core::{
        inbound::transaction_checks::{OpenTransaction, UnconfirmedCommits},
        trace::TransactionTrace,
    },
    error::operation::OperationError,
    message::{Message, OffsetMessageId},
    protocol::produce::end_transaction::EndTransaction,
    runtime::{sync::Mutex, time::until},
};

/// A transaction whose half message a broker has stored, returned by
/// [`Producer::begin_transaction`](crate::Producer::begin_transaction).
///
/// While it exists, its producer leaves the broker's checks about it unanswered, and does not call the checker. Other producers of the group
/// can still be asked, and the broker discards the message after 15 checks, which take about seven minutes by default.
///
/// A transaction that is dropped is undecided. The broker then asks a producer of the group, which decides it with its
/// [transaction checker](crate::ProducerBuilder::transaction_checker).
#[must_use = "consumers receive the message only after a commit"]
pub struct Transaction {
    producer: Arc<ProducerState>,
    receipt: SendReceipt,
    /// The broker that has stored the half message.
    peer: Peer,
    /// The message, if it is recorded in a trace topic.
    traced: Option<Message>,
    _open: OpenTransaction,
}

/// Stores the half message of a transaction.
pub(super) async fn begin(
    producer: &Arc<ProducerState>,
    message: Message,
    options: SendOptions,
) -> Result<Transaction, SendError> {
    let traced = producer.client.trace.as_ref().map(|_| message.clone());
    // A broker may ask before its response to the send has arrived.
    let message_id = producer.keys.next(Instant::now());
    let open = producer.transactions.begin(message_id.as_str());
    let receipt = send_half(producer, message, message_id, options).await?;
    let stored_by = receipt.attempts().last().expect("a send that succeeds has made an attempt");
    let peer = stored_by.peer().clone();
    Ok(Transaction { producer: Arc::clone(producer), peer, traced, receipt, _open: open })
}

impl Producer {
    /// Waits up to `bound` until all [commits](Transaction::commit) of this producer are confirmed. Call it before a shutdown, unless
    /// other producers of the group have a transaction checker. [`Duration::ZERO`] does not wait, and a shutdown ends the wait.
    ///
    /// A broker usually confirms a commit before it returns. Otherwise, and always behind Apache's proxy, a commit is confirmed when
    /// the broker has asked about it and the answer was accepted. That takes up to a minute with default settings.
    ///
    /// The proxy confirms only that it has accepted the answer to a check. It also carries out a commit that
    /// follows an unanswered check, and that commit stays unconfirmed.
    ///
    /// # Errors
    ///
    /// The commits that are still unconfirmed. One may have taken effect all the same, if its response was lost or the broker has asked
    /// another producer of the group.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use std::time::Duration;
    ///
    /// # async fn doc(producer: rocketmq_client::Producer) {
    /// if let Err(unconfirmed) = producer.confirm_commits(Duration::from_secs(90)).await {
    ///     eprintln!("{unconfirmed}");
    /// }
    /// producer.shutdown(Duration::from_secs(5)).await;
    /// # }
    /// ```
    pub async fn confirm_commits(&self, bound: Duration) -> Result<(), UnconfirmedCommits> {
        let ProducerState { transactions, member, .. } = &*self.0;
        tokio::select! {
            _ = until(RequestDeadline::after(bound).at(), transactions.confirmed()) => {}
            () = member.stopped() => {}
        }
        transactions.unconfirmed().map_or(Ok(()), Err)
    }
}

impl Transaction {
    /// The receipt of the half message. Its offsets are those of the half message; the committed one gets others.
    #[must_use]
    pub const fn receipt(&self) -> &SendReceipt {
        &self.receipt
    }

    /// Asks the broker to deliver the message.
    ///
    /// Waits for the response within the producer's `timeout`. During an outage it dials again, as a send does, and follows a broker that
    /// has moved. Success means that the request was written.
    ///
    /// **The decision stands from the first poll on, also after an error.** If the broker has not confirmed it, the producer repeats it when
    /// the broker asks. Behind Apache's proxy each commit takes effect in this way, so the producer has to run until then: see
    /// [`Producer::confirm_commits`].
    ///
    /// # Errors
    ///
    /// The request was not written. [`TransportError::certainty`] says whether the broker may have received it all the same. Do not undo
    /// the work of the transaction: its message is delivered as soon as the broker can ask this producer, or another one with a checker.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped after its first poll, the commit is unconfirmed, as after an error. Before, the transaction is undecided.
    pub async fn commit(self) -> Result<(), TransportError> {
        self.end(EndTransaction::COMMIT).await
    }

    /// Asks the broker to discard the message. The request has no response. The producer repeats it if the broker asks.
    ///
    /// # Errors
    ///
    /// As for [`commit`](Self::commit).
    ///
    /// # Cancel safety
    ///
    /// As for [`commit`](Self::commit).
    pub async fn rollback(self) -> Result<(), TransportError> {
        self.end(EndTransaction::ROLLBACK).await
    }

    async fn end(self, decision: i32) -> Result<(), TransportError> {
        let Self { producer, receipt, traced, .. } = &self;
        // A shutdown waits for the end of the transaction.
        let _in_progress = producer.member.begin();
        let topic = receipt.queue().topic();
        let namespace = producer.client.routes.namespace();
        let end = EndTransaction {
            group: namespace.qualify(producer.member.group()),
            topic: namespace.qualify(topic),
            half_offset: receipt.queue_offset(),
            log_offset: log_offset(receipt.offset_message_id()),
            decision,
            is_checked: false,
            message_id: receipt.message_id().into(),
            transaction_id: receipt.message_id().into(),
            broker: receipt.broker().into(),
        };
        producer.transactions.remember(&end);
        let peer = &self.send(&end).await?;
        if let (Some(trace), Some(message)) = (&producer.client.trace, traced) {
            let keys = message.keys().iter().map(String::as_str).collect();
            let (group, tag) = (producer.member.group(), message.tag());
            trace.add(TransactionTrace { group, topic, tag, keys, broker: peer, end: &end });
        }
        Ok(())
    }

    /// Sends `end` until it is written and not refused, or the timeout ends. Returns the address of the broker.
    ///
    /// A request that the broker may have carried out is not repeated, since a second commit would deliver the message twice.
    async fn send(&self, end: &EndTransaction<'_>) -> Result<Peer, TransportError> {
        let ProducerState { client, member, settings, transactions, .. } = &*self.producer;
        let topic = &Arc::from(self.receipt.queue().topic());
        let broker = self.receipt.broker();
        let now = Instant::now();
        let deadline = RequestDeadline::from(now, settings.timeout);
        // The broker may have another address by now.
        let peer = client.routes.master(topic, broker).unwrap_or_else(|| self.peer.clone());
        // Each request continues the clock of the one before, so that an error has the time of all.
        let shared_clock = Mutex::new(StageClock::start(Stage::Admission, now));
        let clock = || shared_clock.lock();
        let gives_up = |error: &OperationError| {
            let OperationError::Transport(error) = error else { return member.is_stopped() };
            *clock() = *error.stage_clock();
            clock().pause(Instant::now());
            let is_unreachable = matches!(
                error.kind(),
                TransportErrorKind::ConnectFailed(_) | TransportErrorKind::BackingOff { .. }
            );
            member.is_stopped() || (is_unreachable && settings.when_unreachable == WhenUnreachable::Fail)
        };
        let request = |peer| {
            let mut options = call_options(deadline);
            options.clock = Some(*clock());
            async move { transactions.send(&peer, end, options).await }
        };
        let mut retry = BrokerRetry::new(&client.routes, topic, broker, peer, deadline).at_most_once();
        if let Err(failure) = retry.run_unless(gives_up, request).await {
            transactions.leave_to_check(retry.peer(), failure.error())?;
        }
        Ok(retry.peer().clone())
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("receipt", &self.receipt).finish_non_exhaustive()
    }
}

/// The position in the broker's log, from the id that the broker gave the message. An id without a position gives 0: the broker
/// then refuses to end the transaction, and asks instead.
fn log_offset(offset_message_id: &str) -> i64 {
    offset_message_id.parse().map_or(0, |id: OffsetMessageId| id.log_offset)
}
