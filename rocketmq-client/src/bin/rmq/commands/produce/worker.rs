//! One of the workers of a run. Each sends one message after the other.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rocketmq_client::{
    Message, MessageQueue, Producer, RouteErrorKind, SendError, SendErrorKind, SendOptions, SendReceipt,
    SendStatus,
};
use rocketmq_transport::Stage;
use tokio::sync::Semaphore;

use super::{
    args::TransactionArg,
    report::{
        ReportBuffer,
        event::{EndedTransaction, SendEvent},
        stats::SendMode,
    },
    settings::MessagePattern,
};
use crate::input::{
    bodies::{Input, InputEnd},
    lines::InputLine,
};

/// A worker. All workers of a run share one value.
pub(super) struct Worker {
    pub(super) producer: Producer,
    pub(super) pattern: MessagePattern,
    pub(super) options: SendOptions,
    /// How the transaction of each message ends. `None` if the messages are in no transaction.
    pub(super) transaction: Option<TransactionArg>,
    pub(super) budget: Duration,
    pub(super) mode: SendMode,
    /// Whether the messages are submitted, and so sent in ordered batches.
    pub(super) submits: bool,
    pub(super) input: Input,
    pub(super) report: ReportBuffer,
    /// Limits the body bytes in flight to [`MAX_IN_FLIGHT_BYTES`], with one permit per byte.
    pub(super) room: Semaphore,
    /// Set once the input was ended because no name server answers.
    pub(super) gave_up: OnceLock<InputEnd>,
}

impl Worker {
    /// Sends the bodies of the input until its end.
    ///
    /// # Errors
    ///
    /// The input cannot be read any further.
    pub(super) async fn run(self: Arc<Self>) -> io::Result<()> {
        while let Some((seq, line)) = self.input.next().await.transpose()? {
            match line {
                InputLine::Whole(body) => self.send(seq, self.pattern.message(body), None).await,
                InputLine::Message(input) => {
                    self.send(seq, self.pattern.apply(input.message), input.queue).await
                }
                InputLine::TooLong { bytes } => {
                    self.report.add(&SendEvent::too_long(seq, bytes, self.budget), 0);
                }
            }
            if self.report.lists_all() {
                self.report.wait_for_room().await;
            }
        }
        Ok(())
    }

    async fn send(&self, seq: u64, message: Message, queue: Option<MessageQueue>) {
        let mut options = self.options.clone();
        options.queue = queue.or(options.queue);
        let bytes = message.body().len();
        let report = &self.report;
        // Acquired before the send starts, so that the wait does not count against its timeout.
        let _room = self.room.acquire_many(bytes.min(MAX_IN_FLIGHT_BYTES) as u32).await;
        if let Some(end) = self.transaction {
            let ended = self.send_in_transaction(message, options, end).await;
            self.give_up_without_name_server(&ended);
            return report.add(&SendEvent::of_transaction(seq, &ended), bytes);
        }
        match self.mode {
            SendMode::Acknowledged => {
                self.report_send(seq, bytes, &self.producer.send_with(message, options).await);
            }
            SendMode::Oneway => match self.producer.send_oneway(message).await {
                Ok(receipt) if !report.lists_all() => {
                    report.add_success(bytes, receipt.stage_clock().elapsed());
                }
                ended => {
                    self.give_up_without_name_server(&ended);
                    report.add(&SendEvent::oneway(seq, &ended), bytes);
                }
            },
        }
    }

    pub(super) fn report_send(&self, seq: u64, bytes: usize, ended: &Result<SendReceipt, SendError>) {
        self.give_up_without_name_server(ended);
        match ended {
            Ok(receipt) if !self.report.lists_all() && receipt.status() == SendStatus::Stored => {
                self.report.add_success(bytes, receipt.elapsed())
            }
            ended => self.report.add(&SendEvent::new(seq, ended), bytes),
        }
    }

    /// Ends the input if a send has reached no name server, since each further one would wait just as long.
    fn give_up_without_name_server<T>(&self, ended: &Result<T, SendError>) {
        let Err(error) = ended else { return };
        let is_unanswered = match error.kind() {
            SendErrorKind::Route(error) => error.kind() == RouteErrorKind::Unavailable,
            SendErrorKind::DeadlineExpired => error.stage() == Stage::Route && self.budget >= MIN_LOOKUP_TIME,
            _ => false,
        };
        // After a success the address is known to be right, so the run continues through the outage.
        if is_unanswered && error.attempts().is_empty() && !self.report.has_success() {
            self.gave_up.get_or_init(|| self.input.end());
        }
    }

    async fn send_in_transaction(
        &self,
        message: Message,
        options: SendOptions,
        end: TransactionArg,
    ) -> Result<EndedTransaction, SendError> {
        let transaction = self.producer.begin_transaction(message, options).await?;
        let receipt = transaction.receipt().clone();
        let end = match end {
            // The run waits for all commits at its end.
            TransactionArg::Commit => transaction.commit_without_waiting().await,
            TransactionArg::Rollback => transaction.rollback().await,
        };
        Ok(EndedTransaction { receipt, end })
    }
}

/// A shorter timeout can expire during a healthy first lookup, whose route later sends then use.
const MIN_LOOKUP_TIME: Duration = Duration::from_secs(1);
/// The limit on body bytes in flight: a quarter of the transport's limit per broker. More would only queue
/// for the socket.
pub(super) const MAX_IN_FLIGHT_BYTES: usize = 32 << 20;
