//! The attempts of one send.

use std::{fmt, mem, slice};

use rocketmq_transport::Certainty;

use super::attempt::Attempt;
use crate::cluster::retry::combined;

/// The attempts of one send, with the certainty over all of them. The list is bounded.
#[derive(Clone, Debug, Default)]
pub(super) struct Attempts {
    list: AttemptList,
    count: u32,
    certainty: Option<Certainty>,
}

impl Attempts {
    /// Adds the next attempt. Of more than [`MAX_LISTED`] attempts, the list keeps the first and the last ones.
    pub(super) fn push(&mut self, attempt: Attempt) {
        if let Some(certainty) = attempt.certainty() {
            self.certainty = Some(self.certainty.map_or(certainty, |so_far| combined(so_far, certainty)));
        }
        self.count = self.count.saturating_add(1);
        self.list.push(attempt);
    }

    /// The number of the next attempt.
    pub(super) const fn next_number(&self) -> u32 {
        self.count.saturating_add(1)
    }

    /// Moves the list out.
    pub(super) fn take_list(&mut self) -> AttemptList {
        mem::take(&mut self.list)
    }

    /// The listed attempts, in order.
    pub(super) fn list(&self) -> &[Attempt] {
        self.list.as_slice()
    }

    /// The last attempt.
    pub(super) fn last(&self) -> Option<&Attempt> {
        self.list().last()
    }

    /// Whether the list lacks some of the attempts.
    pub(super) fn is_abridged(&self) -> bool {
        self.count as usize > self.list().len()
    }

    /// The certainty over all attempts. `None` if none has failed.
    pub(super) const fn certainty(&self) -> Option<Certainty> {
        self.certainty
    }
}

/// The listed attempts. Of successive ones without a connection to the same broker, only the last, and their number.
impl fmt::Display for Attempts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "; attempts:";
        for similar in self.list().chunk_by(Attempt::is_repeated_by) {
            let [.., last] = similar else { continue };
            write!(f, "{separator} {last}")?;
            if similar.len() > 1 {
                write!(f, " (the last of {})", similar.len())?;
            }
            separator = ",";
        }
        Ok(())
    }
}

/// A bounded list of attempts. A list with one attempt, which is the usual case, allocates nothing.
#[derive(Clone, Debug, Default)]
pub(super) enum AttemptList {
    #[default]
    Empty,
    One(Attempt),
    Several(Vec<Attempt>),
}

impl AttemptList {
    pub(super) fn as_slice(&self) -> &[Attempt] {
        match self {
            Self::Empty => &[],
            Self::One(attempt) => slice::from_ref(attempt),
            Self::Several(attempts) => attempts,
        }
    }

    fn push(&mut self, attempt: Attempt) {
        match self {
            Self::Empty => *self = Self::One(attempt),
            Self::One(first) => *self = Self::Several(vec![first.clone(), attempt]),
            Self::Several(attempts) => {
                if attempts.len() == MAX_LISTED {
                    attempts.remove(MAX_LISTED / 2);
                }
                attempts.push(attempt);
            }
        }
    }
}

/// The maximum number of attempts in the list.
const MAX_LISTED: usize = 16;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rocketmq_transport::{Code, RequestDeadline, Stage};
    use tokio::time::Instant;

    use super::*;
    use crate::{
        message::queue::MessageQueue,
        producer::{
            failure::{AttemptFailure, SendErrorKind},
            plan::{Alternative, AttemptPlan},
            retry::Duplicates,
        },
    };

    fn attempt(number: u32, certainty: Certainty) -> Attempt {
        let (deadline, now) = (RequestDeadline::never(), Instant::now());
        let kind = SendErrorKind::Answer { code: Code(2), remark: "busy".into() };
        Attempt {
            number,
            queue: MessageQueue::new("t", "a", 0),
            peer: "h:1".parse().unwrap(),
            carrier: None,
            stage: Stage::AwaitingResponse,
            elapsed: Duration::from_millis(7),
            plan: AttemptPlan::new(deadline, now, Alternative::Unavailable, Duplicates::Allow, Duration::MAX),
            failure: Some(Box::new(AttemptFailure { kind, certainty })),
        }
    }

    #[test]
    fn an_unknown_attempt_makes_the_send_unknown_and_a_refused_one_outweighs_those_not_sent() {
        use Certainty::{NotSent, Refused, Unknown};
        for (certainties, expected) in [
            (vec![], None),
            (vec![NotSent, NotSent], Some(NotSent)),
            (vec![Refused, NotSent], Some(Refused)),
            (vec![NotSent, Refused], Some(Refused)),
            (vec![Unknown, Refused, NotSent], Some(Unknown)),
            (vec![NotSent, Unknown], Some(Unknown)),
        ] {
            let mut attempts = Attempts::default();
            for certainty in &certainties {
                attempts.push(attempt(1, *certainty));
            }
            assert_eq!(attempts.certainty(), expected, "{certainties:?}");
        }
    }

    #[test]
    fn the_list_keeps_the_first_and_the_last_and_the_certainty_of_all() {
        let mut attempts = Attempts::default();
        for number in 1..=100 {
            let certainty = if number == 50 { Certainty::Unknown } else { Certainty::NotSent };
            attempts.push(attempt(number, certainty));
        }
        let numbers: Vec<_> = attempts.list().iter().map(Attempt::number).collect();
        assert_eq!(numbers, (1..=8).chain(93..=100).collect::<Vec<_>>());
        assert_eq!(attempts.certainty(), Some(Certainty::Unknown));
    }

    #[test]
    fn a_list_holds_no_attempt_one_or_several() {
        let mut attempts = Attempts::default();
        for number in 1..=3 {
            assert_eq!(attempts.next_number(), number);
            attempts.push(attempt(number, Certainty::NotSent));
            let numbers: Vec<_> = attempts.list().iter().map(Attempt::number).collect();
            assert_eq!(numbers, (1..=number).collect::<Vec<_>>());
        }
        assert_eq!(attempts.take_list().as_slice().len(), 3);
        assert!(attempts.list().is_empty());
    }

    #[test]
    fn the_text_has_repeated_attempts_without_a_connection_once() {
        let mut attempts = Attempts::default();
        for number in 1..=9 {
            let stage = if number == 1 { Stage::AwaitingResponse } else { Stage::Connect };
            attempts.push(Attempt { stage, ..attempt(number, Certainty::NotSent) });
        }
        assert_eq!(
            attempts.to_string(),
            "; attempts: a h:1 AwaitingResponse NotSent RMQ-C08 (the broker answered 2: busy) 7 ms, \
             a h:1 Connect NotSent RMQ-C08 (the broker answered 2: busy) 7 ms (the last of 8)"
        );
    }

    #[test]
    fn the_text_of_an_attempt_names_the_broker_and_the_outcome() {
        let text = attempt(1, Certainty::Refused).to_string();
        assert_eq!(text, "a h:1 AwaitingResponse Refused RMQ-C08 (the broker answered 2: busy) 7 ms");
    }
}
