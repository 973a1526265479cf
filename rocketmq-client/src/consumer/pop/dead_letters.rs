//! Which messages become dead letters.
//!
//! Brokers count every delivery, even one that never got past a consumer's buffer. A high count is therefore
//! not enough: the message must also have failed in this consumer's application.
//!
//! The consumer moves the message itself, because brokers make no dead letters for POP.

use std::{
    collections::VecDeque,
    hash::{BuildHasher, RandomState},
};

use crate::{
    consumer::delivery::{
        handler::error::FailureAction,
        retry::{Destination, FailureReason, RetryPolicy},
    },
    message::{properties::UNIQ_KEY, received::ReceivedMessage},
    runtime::sync::Mutex,
};

/// A message that has failed in its last attempt, or that the application has given up.
#[derive(Debug)]
pub(super) struct DeadLetter {
    pub(super) message: ReceivedMessage,
    pub(super) reason: FailureReason,
}

/// Applies the retry policy of a consumer. It remembers the messages that have failed in their last attempt
/// and could not be moved at that time.
#[derive(Debug)]
pub(super) struct AttemptLimit {
    policy: RetryPolicy,
    max: u32,
    hasher: RandomState,
    /// The hashes of the last [`MAX_REMEMBERED`] such messages. A message that is forgotten gets another
    /// attempt.
    exhausted: Mutex<VecDeque<u64>>,
}

impl AttemptLimit {
    pub(super) fn new(policy: RetryPolicy) -> Self {
        let max = policy.max_attempts.unwrap_or(DEFAULT_ATTEMPTS);
        Self { policy, max, hasher: RandomState::new(), exhausted: Mutex::default() }
    }

    /// Decides between a retry and the dead-letter queue for a `message` that failed with `action`.
    pub(super) fn destination(&self, message: &ReceivedMessage, action: FailureAction) -> Destination {
        self.policy.destination(action, message.attempt(), self.max)
    }

    /// Whether a failure makes this message a dead letter.
    pub(super) fn is_last(&self, message: &ReceivedMessage) -> bool {
        matches!(self.destination(message, FailureAction::Retry), Destination::DeadLetters)
    }

    /// Remembers a failure until the next delivery, if it was the last attempt.
    pub(super) fn remember_failure(&self, message: &ReceivedMessage) {
        if self.is_last(message) {
            let hash = self.hash(message);
            let mut exhausted = self.exhausted.lock();
            exhausted.truncate(MAX_REMEMBERED - 1);
            exhausted.push_front(hash);
        }
    }

    /// Forgets a message that was moved and acked. If it comes again, an operator has resent it.
    pub(super) fn forget(&self, message: &ReceivedMessage) {
        let hash = self.hash(message);
        self.exhausted.lock().retain(|known| *known != hash);
    }

    /// Whether an earlier delivery of this message has failed as the last attempt.
    pub(super) fn is_exhausted(&self, message: &ReceivedMessage) -> bool {
        if message.attempt() <= self.max {
            return false;
        }
        let hash = self.hash(message);
        self.exhausted.lock().contains(&hash)
    }

    /// Identifies a message across deliveries. Offsets change with each delivery, and not every message has a
    /// unique key.
    fn hash(&self, message: &ReceivedMessage) -> u64 {
        self.hasher.hash_one((message.property(UNIQ_KEY), message.born_at(), message.body()))
    }
}

const DEFAULT_ATTEMPTS: u32 = 16;
const MAX_REMEMBERED: usize = 65_536;
