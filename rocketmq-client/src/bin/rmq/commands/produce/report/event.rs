//! The outcome of one send, as it appears in the report.

use std::time::Duration;

use rocketmq_client::{Attempt, OnewayReceipt, SendError, SendReceipt, SendStatus, TransactionError};
use rocketmq_transport::{Certainty, ErrorChain, Stage, StageClock};
use serde::{Serialize, Serializer};

use crate::output::json::{in_order, micros};

/// The result of one send: one line of a JSON report.
#[derive(Debug, Serialize)]
pub(crate) struct SendEvent {
    event: &'static str,
    /// The position of the message in the input, from 0.
    pub(crate) seq: u64,
    #[serde(flatten)]
    pub(crate) outcome: SendOutcome,
    /// In order. If there are very many, those in the middle are omitted.
    attempts: Vec<AttemptEvent>,
    budget_ms: u64,
    pub(crate) elapsed_us: u64,
    #[serde(serialize_with = "in_order")]
    stages_us: Vec<(&'static str, u64)>,
    /// The pauses between attempts, which belong to no stage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pause_us: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub(crate) enum SendOutcome {
    Stored(StoredSend),
    /// A successful one-way send, which gets no response.
    Written(WrittenSend),
    Failed(FailedSend),
}

#[derive(Debug, Serialize)]
pub(crate) struct StoredSend {
    msg_id: String,
    broker: String,
    queue_id: u32,
    queue_offset: i64,
    /// Omitted if the broker has flushed and replicated the message as configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<&'static str>,
    /// For `rmq recall`. Omitted unless the message is delayed.
    #[serde(skip_serializing_if = "Option::is_none")]
    recall_handle: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct WrittenSend {
    msg_id: String,
    broker: String,
    queue_id: u32,
}

#[derive(Debug, Serialize)]
pub(crate) struct FailedSend {
    /// Omitted if the input line was too long to become a message.
    #[serde(skip_serializing_if = "Option::is_none")]
    msg_id: Option<String>,
    code_id: &'static str,
    #[serde(serialize_with = "text")]
    pub(crate) stage: Stage,
    #[serde(serialize_with = "text")]
    pub(crate) certainty: Certainty,
    pub(crate) message: String,
}

/// A transaction whose message is stored, and the result of the request that ends it.
pub(crate) struct EndedTransaction {
    pub(crate) receipt: SendReceipt,
    pub(crate) end: Result<(), TransactionError>,
}

/// One attempt at one broker.
#[derive(Debug, Serialize)]
struct AttemptEvent {
    broker: String,
    peer: String,
    #[serde(serialize_with = "text")]
    stage: Stage,
    /// None if the message was stored or written.
    #[serde(serialize_with = "text_or_null")]
    certainty: Option<Certainty>,
    elapsed_us: u64,
}

impl SendEvent {
    /// The result of sending message `seq`.
    pub(crate) fn new(seq: u64, ended: &Result<SendReceipt, SendError>) -> Self {
        match ended {
            Ok(receipt) => Self::stored(seq, receipt),
            Err(error) => Self::failed(seq, error),
        }
    }

    fn stored(seq: u64, receipt: &SendReceipt) -> Self {
        let outcome = SendOutcome::Stored(StoredSend::from(receipt));
        Self::with(seq, outcome, receipt.attempts(), receipt.budget()).timed(receipt.stage_clock())
    }

    /// The result of the transaction for message `seq`.
    pub(crate) fn of_transaction(seq: u64, ended: &Result<EndedTransaction, SendError>) -> Self {
        match ended {
            Ok(EndedTransaction { receipt, end: Err(error) }) => {
                let outcome = SendOutcome::Failed(FailedSend::undecided(receipt, error));
                Self::with(seq, outcome, receipt.attempts(), receipt.budget()).timed(receipt.stage_clock())
            }
            Ok(EndedTransaction { receipt, end: Ok(()) }) => Self::stored(seq, receipt),
            Err(error) => Self::failed(seq, error),
        }
    }

    /// The result of the one-way send of message `seq`.
    pub(crate) fn oneway(seq: u64, ended: &Result<OnewayReceipt, SendError>) -> Self {
        match ended {
            Ok(receipt) => {
                let outcome = SendOutcome::Written(WrittenSend::from(receipt));
                Self::with(seq, outcome, receipt.attempts(), receipt.budget()).timed(receipt.stage_clock())
            }
            Err(error) => Self::failed(seq, error),
        }
    }

    fn failed(seq: u64, error: &SendError) -> Self {
        let outcome = SendOutcome::Failed(FailedSend::from(error));
        Self::with(seq, outcome, error.attempts(), error.budget()).timed(error.stage_clock())
    }

    /// The failure of a line of `bytes` bytes, which is longer than a body can be. The producer would fail it
    /// with the same code, but such a line is not kept.
    pub(crate) fn too_long(seq: u64, bytes: u64, limit: u64, budget: Duration) -> Self {
        let failed = FailedSend {
            msg_id: None,
            code_id: INVALID_MESSAGE,
            stage: Stage::Route,
            certainty: Certainty::Refused,
            message: format!("{INVALID_MESSAGE} the line has {bytes} bytes, at most {limit} are allowed"),
        };
        Self::with(seq, SendOutcome::Failed(failed), &[], budget)
    }

    fn with(seq: u64, outcome: SendOutcome, attempts: &[Attempt], budget: Duration) -> Self {
        Self {
            event: "send",
            seq,
            outcome,
            attempts: attempts.iter().map(AttemptEvent::from).collect(),
            budget_ms: u64::try_from(budget.as_millis()).unwrap_or(u64::MAX),
            elapsed_us: 0,
            stages_us: Vec::new(),
            pause_us: None,
        }
    }

    fn timed(mut self, clock: &StageClock) -> Self {
        self.elapsed_us = micros(clock.elapsed());
        self.stages_us = clock.stages().map(|(stage, spent)| (stage.as_str(), micros(spent))).collect();
        self.pause_us = clock.paused().map(micros);
        self
    }
}

impl From<&SendReceipt> for StoredSend {
    fn from(receipt: &SendReceipt) -> Self {
        Self {
            msg_id: receipt.message_id().to_owned(),
            broker: receipt.queue().broker().to_owned(),
            queue_id: receipt.queue().id(),
            queue_offset: receipt.queue_offset(),
            status: match receipt.status() {
                SendStatus::Stored => None,
                other => Some(other.as_str()),
            },
            recall_handle: receipt.recall_handle().map(str::to_owned),
        }
    }
}

impl From<&OnewayReceipt> for WrittenSend {
    fn from(receipt: &OnewayReceipt) -> Self {
        Self {
            msg_id: receipt.message_id().to_owned(),
            broker: receipt.queue().broker().to_owned(),
            queue_id: receipt.queue().id(),
        }
    }
}

impl FailedSend {
    /// The failure of a transaction whose message is stored and not decided.
    fn undecided(receipt: &SendReceipt, error: &TransactionError) -> Self {
        Self {
            msg_id: Some(receipt.message_id().to_owned()),
            code_id: error.code_id(),
            stage: error.stage(),
            certainty: error.certainty(),
            message: format!(
                "the message is stored, but its commit or rollback failed: {}",
                ErrorChain::new(error)
            ),
        }
    }
}

impl From<&SendError> for FailedSend {
    fn from(error: &SendError) -> Self {
        Self {
            msg_id: Some(error.message_id().to_owned()),
            code_id: error.code_id(),
            stage: error.stage(),
            certainty: error.certainty(),
            message: error.to_string(),
        }
    }
}

impl From<&Attempt> for AttemptEvent {
    fn from(attempt: &Attempt) -> Self {
        Self {
            broker: attempt.broker().to_owned(),
            peer: attempt.peer().to_string(),
            stage: attempt.stage(),
            certainty: attempt.certainty(),
            elapsed_us: micros(attempt.elapsed()),
        }
    }
}

fn text<S: Serializer>(value: &impl ToString, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&value.to_string())
}

fn text_or_null<S: Serializer>(value: &Option<Certainty>, serializer: S) -> Result<S::Ok, S::Error> {
    value.map(Certainty::as_str).serialize(serializer)
}

/// The code of the producer for an invalid message.
const INVALID_MESSAGE: &str = "RMQ-C01";
