//! The attempts of one send.

use std::{fmt, mem, slice, time::Duration};

use rocketmq_transport::{
    Certainty, Excerpt, Opaque, Peer, PendingRequestOwner, Stage, TransportError, TransportErrorKind,
};

use super::error_kind::{AttemptFailure, SendErrorKind};
use crate::{
    cluster::requests::retry::combined, message::queue::MessageQueue, observe::span,
    producer::policy::plan::AttemptPlan,
};

/// A bounded list of a send's attempts, and their combined certainty: whether any broker may have stored the
/// message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attempts {
    list: AttemptList,
    count: u32,
    /// The number of attempts whose broker has stored the message, or may have.
    copies: u8,
    certainty: Option<Certainty>,
}

impl Attempts {
    /// Stands in for the attempts of a send whose task was dropped. Their details are lost, so the outcome is
    /// unknown.
    pub(crate) const fn interrupted() -> Self {
        Self { list: AttemptList::Empty, count: 1, copies: 1, certainty: Some(Certainty::Unknown) }
    }

    /// Adds a finished attempt. Beyond [`MAX_LISTED`] attempts, entries are dropped from the middle of the
    /// list.
    #[inline(always)]
    pub(crate) fn push(&mut self, attempt: Attempt) {
        if let Some(certainty) = attempt.certainty() {
            self.certainty = Some(self.certainty.map_or(certainty, |so_far| combined(so_far, certainty)));
        }
        if matches!(attempt.certainty(), None | Some(Certainty::Unknown)) {
            self.copies = self.copies.saturating_add(1);
        }
        self.list.push(attempt);
    }

    /// Counts a new attempt and returns its number.
    pub(crate) const fn begin(&mut self) -> u32 {
        self.count = self.count.saturating_add(1);
        self.count
    }

    /// Moves the list out.
    pub(crate) fn take_list(&mut self) -> AttemptList {
        mem::take(&mut self.list)
    }

    /// The listed attempts, in order.
    pub(crate) fn list(&self) -> &[Attempt] {
        self.list.as_slice()
    }

    pub(crate) fn list_mut(&mut self) -> &mut [Attempt] {
        match &mut self.list {
            AttemptList::Empty => &mut [],
            AttemptList::One(attempt) => slice::from_mut(attempt),
            AttemptList::Several(attempts) => attempts,
        }
    }

    /// The last attempt.
    pub(crate) fn last(&self) -> Option<&Attempt> {
        self.list().last()
    }

    /// The attempt that explains a failed send: the last one. But if that got no response, an earlier denial
    /// or a copy that is not durable says more, since only it made the send try another broker.
    pub(crate) fn decisive(&self) -> Option<&Attempt> {
        let last = self.last()?;
        let says_more =
            |kind: &SendErrorKind| kind.is_denied() || matches!(kind, SendErrorKind::NotDurable { .. });
        let earlier = self.list().iter().rfind(|attempt| attempt.error().is_some_and(says_more));
        earlier.filter(|_| last.transport_error().is_some()).or(Some(last))
    }

    pub(crate) const fn may_have_duplicate(&self) -> bool {
        self.copies > 1
    }

    /// Whether the list lacks some of the attempts.
    pub(crate) fn is_abridged(&self) -> bool {
        self.count as usize > self.list().len()
    }

    /// The certainty over all attempts. `None` if none has failed.
    pub(crate) const fn certainty(&self) -> Option<Certainty> {
        self.certainty
    }
}

/// Lists the attempts. Consecutive failures to connect to the same broker are shown as the last one and a
/// count.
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
pub(crate) enum AttemptList {
    #[default]
    Empty,
    One(Attempt),
    Several(Vec<Attempt>),
}

impl AttemptList {
    pub(crate) fn as_slice(&self) -> &[Attempt] {
        match self {
            Self::Empty => &[],
            Self::One(attempt) => slice::from_ref(attempt),
            Self::Several(attempts) => attempts,
        }
    }

    #[inline(always)]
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

/// One attempt of a send: the broker, the stage reached, and the outcome.
#[derive(Clone, Debug)]
pub struct Attempt {
    pub(crate) number: u32,
    pub(crate) queue: MessageQueue,
    pub(crate) peer: Peer,
    pub(crate) carrier: Option<(PendingRequestOwner, Opaque)>,
    pub(crate) stage: Stage,
    pub(crate) elapsed: Duration,
    pub(crate) plan: AttemptPlan,
    /// Boxed, so that a successful attempt is small.
    pub(crate) failure: Option<Box<AttemptFailure>>,
}

impl Attempt {
    /// The attempt's number within its send, counted from 1 in starting order.
    #[must_use]
    pub const fn number(&self) -> u32 {
        self.number
    }

    /// The queue that the message was sent to.
    #[must_use]
    pub const fn queue(&self) -> &MessageQueue {
        &self.queue
    }

    /// The name of the broker.
    #[must_use]
    pub fn broker(&self) -> &str {
        self.queue.broker()
    }

    /// The address of the broker.
    #[must_use]
    pub const fn peer(&self) -> &Peer {
        &self.peer
    }

    /// The connection that carried the request. `None` if the request was not written.
    #[must_use]
    pub fn generation(&self) -> Option<PendingRequestOwner> {
        self.carrier.map(|(generation, _)| generation)
    }

    /// The request's id (its `opaque` field) on that connection. `None` if the request was not written.
    #[must_use]
    pub fn opaque(&self) -> Option<Opaque> {
        self.carrier.map(|(_, opaque)| opaque)
    }

    /// The stage that the attempt reached.
    #[must_use]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// Whether the broker may have stored the message despite the failure. `None` if the attempt succeeded.
    #[must_use]
    pub fn certainty(&self) -> Option<Certainty> {
        self.failure.as_ref().map(|failure| failure.certainty)
    }

    /// The duration of the attempt.
    #[must_use]
    pub const fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// When this attempt became eligible to be withdrawn or hedged.
    #[must_use]
    pub const fn plan(&self) -> &AttemptPlan {
        &self.plan
    }

    /// Why the attempt failed. `None` if it succeeded.
    #[must_use]
    pub fn error(&self) -> Option<&SendErrorKind> {
        self.failure.as_ref().map(|failure| &failure.kind)
    }

    /// Adds an event to the span of the send.
    pub(crate) fn add_to_span(&self) {
        tracing::debug!(
            target: span::TARGET,
            attempt = self.number,
            broker = &*Excerpt::name(self.broker()).into_cow(),
            peer = %self.peer,
            stage = self.stage.as_str(),
            certainty = self.certainty().map(Certainty::as_str),
            code_id = self.error().map(SendErrorKind::code_id),
            elapsed_ms = u64::try_from(self.elapsed.as_millis()).unwrap_or(u64::MAX),
            "attempt"
        );
    }

    /// Whether `next` directly followed this attempt, and both failed to connect to the same broker.
    pub(crate) fn is_repeated_by(&self, next: &Self) -> bool {
        let unconnected = |attempt: &Self| {
            attempt.stage == Stage::Connect && attempt.certainty() == Some(Certainty::NotSent)
        };
        self.number + 1 == next.number && self.peer == next.peer && unconnected(self) && unconnected(next)
    }

    /// The error of the transport, if that is why the attempt failed.
    pub(crate) fn transport_error(&self) -> Option<&TransportError> {
        self.failure.as_deref()?.transport_error()
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", Excerpt::name(self.broker()), self.peer, self.stage)?;
        if let Some(AttemptFailure { kind, certainty, .. }) = self.failure.as_deref() {
            write!(f, " {certainty} {} ({kind}", kind.code_id())?;
            self.transport_error().map_or(Ok(()), |error| write!(f, "{}", TimeoutDetails(error)))?;
            f.write_str(")")?;
        }
        write!(f, " {} ms", self.elapsed.as_millis())
    }
}

/// Details of a timeout: whether the broker sent anything after the request was written, and how long the
/// client was stalled.
struct TimeoutDetails<'a>(&'a TransportError);

impl fmt::Display for TimeoutDetails<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(error) = self;
        if !matches!(error.kind(), TransportErrorKind::DeadlineExpired | TransportErrorKind::NotStarted) {
            return Ok(());
        }
        match (error.received_since_written(), error.last_heard()) {
            (Some(true), Some(heard)) => write!(f, ", heard {} ms before", heard.as_millis())?,
            (Some(_), _) if error.peer_late().is_none() => f.write_str(", silent since written")?,
            _ => {}
        }
        if let Some(late) = error.peer_late() {
            write!(f, ", an earlier response came {} ms late", late.as_millis())?;
        }
        match error.client_stalled() {
            Some(stalled) => write!(f, ", client stalled for {} ms", stalled.as_millis()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rocketmq_transport::{Code, RequestDeadline, Stage};
    use tokio::time::Instant;

    use super::*;
    use crate::{
        message::queue::MessageQueue,
        producer::{
            outcome::error_kind::{AttemptFailure, SendErrorKind},
            policy::{
                plan::{Alternative, AttemptPlan},
                retry::Duplicates,
            },
        },
    };

    fn attempt(number: u32, certainty: Certainty) -> Attempt {
        let deadline = RequestDeadline::never();
        let now = Instant::now();
        let kind = SendErrorKind::Answer { code: Code(2), remark: "busy".into() };
        Attempt {
            number,
            queue: MessageQueue::new("t", "a", 0),
            peer: "h:1".parse().unwrap(),
            carrier: None,
            stage: Stage::AwaitingResponse,
            elapsed: Duration::from_millis(7),
            plan: AttemptPlan::new(
                deadline.remaining(now),
                Alternative::Unavailable,
                Duplicates::Allow,
                Duration::MAX,
            ),
            failure: Some(Box::new(AttemptFailure::new(kind, certainty))),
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
            assert_eq!(attempts.begin(), number);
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
