//! What became of each send, and the figures that follow. All times count from the first send of a load.

use std::{ops::Range, time::Duration};

use serde::{Deserialize, Serialize};

use super::{loads::TroubleLoad, servers::BROKERS};

pub(super) struct LoadRecord {
    pub(super) load: TroubleLoad,
    /// In the order of [`SENDERS`](super::sender::SENDERS).
    pub(super) senders: Vec<SenderRecord>,
}

impl LoadRecord {
    pub(super) fn ours(&self) -> &SenderRecord {
        &self.senders[0]
    }

    /// The lower figure of the two Java senders.
    pub(super) fn better_java(&self, figure: impl Fn(&SenderRecord) -> f64) -> f64 {
        self.senders[1..].iter().map(figure).fold(f64::INFINITY, f64::min)
    }
}

pub(super) struct SenderRecord {
    /// In the order in which they were due.
    pub(super) sends: Vec<SendRecord>,
    pub(super) trouble: Range<Duration>,
}

impl SenderRecord {
    pub(super) fn failed(&self) -> f64 {
        self.count(|send| send.outcome != SendOutcome::Confirmed)
    }

    pub(super) fn not_sent(&self) -> f64 {
        self.count(|send| send.outcome == SendOutcome::NotSent)
    }

    pub(super) fn duplicates(&self) -> f64 {
        self.sends.iter().map(|send| send.stored_at.len().saturating_sub(1) as f64).sum()
    }

    /// The sends whose outcome the brokers contradict.
    pub(super) fn wrong_outcomes(&self) -> f64 {
        self.count(|send| match send.outcome {
            SendOutcome::Confirmed => send.stored_at.is_empty(),
            SendOutcome::NotSent | SendOutcome::Refused => !send.stored_at.is_empty(),
            SendOutcome::Failed => false,
        })
    }

    /// The confirmations a second in the second half of the trouble, when all wait queues are full.
    pub(super) fn goodput(&self) -> f64 {
        let half = (self.trouble.end - self.trouble.start) / 2;
        let measured = self.trouble.end - half..self.trouble.end;
        self.count(|send| send.outcome == SendOutcome::Confirmed && measured.contains(&send.ended))
            / half.as_secs_f64()
    }

    pub(super) fn requests_per_message(&self) -> f64 {
        self.mean_in_trouble(|send| send.requests.into())
    }

    pub(super) fn slow_share(&self) -> f64 {
        self.mean_in_trouble(|send| (!send.is_prompt()).into())
    }

    /// Leaves out the first second, in which the client connects.
    pub(super) fn slow_share_before_trouble(&self) -> f64 {
        let sends = self.due_in(Duration::from_secs(1)..self.trouble.start);
        sends.iter().filter(|send| !send.is_prompt()).count() as f64 / sends.len() as f64
    }

    pub(super) fn first_brokers_share(&self) -> f64 {
        self.mean_in_trouble(|send| send.stored_at.iter().any(|broker| broker == BROKERS[0]).into())
    }

    /// The time from the end of the trouble to the first prompt send that begins a [`STEADY`] time in which
    /// nine of ten are prompt. `None` if the load ends before that.
    pub(super) fn recovery(&self) -> Option<Duration> {
        let after = self.due_in(self.trouble.end..Duration::MAX);
        let last = after.last()?;
        let recovered = after.iter().take_while(|send| send.due + STEADY <= last.due).find(|first| {
            let window = self.due_in(first.due..first.due + STEADY);
            let prompt = window.iter().filter(|send| send.is_prompt()).count();
            first.is_prompt() && prompt * 10 >= window.len() * 9
        })?;
        // Counting from the first send after the trouble gives an undisturbed sender exactly zero.
        Some(recovered.due - after[0].due)
    }

    pub(super) fn count(&self, is_counted: impl Fn(&SendRecord) -> bool) -> f64 {
        self.sends.iter().filter(|send| is_counted(send)).count() as f64
    }

    fn mean_in_trouble(&self, value: impl Fn(&SendRecord) -> f64) -> f64 {
        let sends = self.due_in(self.trouble.clone());
        sends.iter().map(value).sum::<f64>() / sends.len() as f64
    }

    fn due_in(&self, time: Range<Duration>) -> &[SendRecord] {
        let place = |time| self.sends.partition_point(|send| send.due < time);
        &self.sends[place(time.start)..place(time.end)]
    }
}

pub(super) struct SendRecord {
    pub(super) due: Duration,
    pub(super) ended: Duration,
    pub(super) outcome: SendOutcome,
    pub(super) requests: u32,
    /// The broker of each stored copy.
    pub(super) stored_at: Vec<String>,
}

impl SendRecord {
    fn is_prompt(&self) -> bool {
        self.outcome == SendOutcome::Confirmed && self.ended <= self.due + PROMPT
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) enum SendOutcome {
    Confirmed,
    NotSent,
    Refused,
    /// The message may be stored. Java reports no certainty, so all of its failures are of this kind.
    Failed,
}

const PROMPT: Duration = Duration::from_millis(250);
const STEADY: Duration = Duration::from_secs(3);

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Ten prompt sends a second for 15 s. The trouble ends with send 50.
    pub(in crate::trouble) fn healthy() -> SenderRecord {
        let send = |number| {
            let due = Duration::from_millis(100) * number;
            let stored_at = vec![BROKERS[number as usize % 2].to_owned()];
            SendRecord { due, ended: due, outcome: SendOutcome::Confirmed, requests: 1, stored_at }
        };
        SenderRecord {
            sends: (0..150).map(send).collect(),
            trouble: Duration::from_secs(3)..Duration::from_secs(5),
        }
    }

    #[test]
    fn a_sender_has_recovered_when_nine_of_ten_sends_are_prompt_for_a_while() {
        for (slow, millis) in [(30..50, Some(0)), (60..63, Some(0)), (60..70, Some(2_000)), (30..140, None)] {
            let mut sender = healthy();
            sender.sends[slow.clone()].iter_mut().for_each(|send| send.ended += 2 * PROMPT);
            assert_eq!(sender.recovery(), millis.map(Duration::from_millis), "{slow:?}");
        }
    }
}
