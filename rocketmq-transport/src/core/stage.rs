//! Request stages, their timings, and whether the peer may have received a failed request.
//!
//! This file has the only mapping from a stage to a certainty.

use std::{fmt, mem, time::Duration};

use tokio::time::Instant;

/// How far a request has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Stage {
    /// Finding the peer. In a client this includes checking and encoding the message.
    Route,
    /// Acquiring capacity under the request and byte limits. This includes encoding the header, whose length
    /// is charged.
    Admission,
    /// Waiting for a live connection.
    Connect,
    /// Waiting for the signer.
    Signing,
    /// Queued for writing. No byte of the frame has been written.
    BeforeWrite,
    /// The socket has accepted part of the frame.
    Writing,
    /// The socket has accepted the whole frame, and the response has not arrived yet.
    AwaitingResponse,
}

impl Stage {
    /// Every stage, in the order in which a request passes them.
    pub const ALL: [Self; 7] = [
        Self::Route,
        Self::Admission,
        Self::Connect,
        Self::Signing,
        Self::BeforeWrite,
        Self::Writing,
        Self::AwaitingResponse,
    ];

    /// The name in logs, in errors and on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Route => "Route",
            Self::Admission => "Admission",
            Self::Connect => "Connect",
            Self::Signing => "Signing",
            Self::BeforeWrite => "BeforeWrite",
            Self::Writing => "Writing",
            Self::AwaitingResponse => "AwaitingResponse",
        }
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether the peer may have acted on a failed request. Use it to decide whether a retry can cause a
/// duplicate. The value is conservative: in case of doubt it is [`Unknown`].
///
/// [`Unknown`]: Self::Unknown
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Certainty {
    /// The peer cannot have received the whole frame.
    NotSent,
    /// The peer, or a local limit, refused the request before acting on it.
    Refused,
    /// The peer may have acted.
    Unknown,
}

impl Certainty {
    /// The name in logs, in errors and on the command line.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NotSent => "NotSent",
            Self::Refused => "Refused",
            Self::Unknown => "Unknown",
        }
    }
}

impl fmt::Display for Certainty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether the peer may have received the whole frame of a request that failed while being written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameDelivery {
    /// The writer stopped permanently before the end of the frame, on a stream whose write count is exact.
    Incomplete,
    /// The peer may have received the whole frame.
    Possible,
}

/// The certainty of a failure in `stage`. Refusals are [`Certainty::Refused`] in every stage.
pub(crate) const fn certainty(stage: Stage, delivery: FrameDelivery) -> Certainty {
    match (stage, delivery) {
        (Stage::Route | Stage::Admission | Stage::Connect | Stage::Signing | Stage::BeforeWrite, _)
        | (Stage::Writing, FrameDelivery::Incomplete) => Certainty::NotSent,
        (Stage::Writing, FrameDelivery::Possible) | (Stage::AwaitingResponse, _) => Certainty::Unknown,
    }
}

/// The time that a request spent in each stage, and in pauses between attempts.
///
/// The durations add up to the time between the clock's start and its last update (its mark). A clock is
/// passed by value: a call can take an existing clock and continue it.
///
/// User code counts towards the stage in which it runs: a signer towards [`Stage::Signing`], and a
/// [`Header`](crate::Header) towards [`Stage::Admission`]. As an exception, the time is not read after
/// encoding an unsigned header under 16 KiB, which takes microseconds. That encoding counts towards the next
/// measured stage, which is [`Stage::BeforeWrite`] on an open connection. The same applies when a header is
/// encoded again, after signing or after waiting for admission.
///
/// `Display` lists the stages that took a millisecond or more, as in
/// `Connect 12 ms, AwaitingResponse 2988 ms`. `Debug` lists every stage that took any time.
#[derive(Clone, Copy)]
pub struct StageClock {
    /// Nanoseconds per stage. The last slot holds the pauses.
    spent: [u64; PAUSE + 1],
    /// Bit `n` is set if slot `n` was entered.
    entered: u8,
    current: u8,
    since: Instant,
}

impl StageClock {
    /// Starts a clock at `now` in `stage`.
    #[must_use]
    #[inline]
    pub const fn start(stage: Stage, now: Instant) -> Self {
        Self { spent: [0; PAUSE + 1], entered: 1 << stage as u8, current: stage as u8, since: now }
    }

    /// Adds the time since the last mark to the current stage, and enters `stage`.
    #[inline]
    pub fn enter(&mut self, stage: Stage, now: Instant) {
        self.mark(stage as u8, now);
    }

    /// Adds the time since the last mark to the current stage, and enters a pause between attempts.
    pub fn pause(&mut self, now: Instant) {
        self.mark(PAUSE as u8, now);
    }

    /// Adds the time since the last mark to the current stage, without leaving it.
    #[inline]
    pub fn stop(&mut self, now: Instant) {
        self.mark(self.current, now);
    }

    /// Adds the times of `other`, and continues in its stage at `now`.
    pub fn absorb(&mut self, other: &Self, now: Instant) {
        for (spent, more) in self.spent.iter_mut().zip(other.spent) {
            *spent = spent.saturating_add(more);
        }
        self.entered |= other.entered;
        self.current = other.current;
        self.since = now;
    }

    /// The current stage; `None` in a pause between attempts.
    #[must_use]
    pub fn stage(&self) -> Option<Stage> {
        Stage::ALL.get(usize::from(self.current)).copied()
    }

    /// The time spent in `stage`; `None` if it was never entered.
    #[must_use]
    pub fn spent(&self, stage: Stage) -> Option<Duration> {
        self.slot(stage as usize)
    }

    /// The time spent in pauses between attempts; `None` if there was none.
    #[must_use]
    pub fn paused(&self) -> Option<Duration> {
        self.slot(PAUSE)
    }

    /// The stages that were entered, in order, with the time spent in each.
    pub fn stages(&self) -> impl Iterator<Item = (Stage, Duration)> + '_ {
        Stage::ALL.into_iter().filter_map(|stage| Some((stage, self.spent(stage)?)))
    }

    /// The stages in which time has passed.
    #[cfg(feature = "metrics")]
    #[inline]
    pub(crate) fn measured_stages(&self) -> impl Iterator<Item = (Stage, Duration)> + '_ {
        let measured = Stage::ALL.into_iter().zip(&self.spent).filter(|(_, nanos)| **nanos > 0);
        measured.map(|(stage, nanos)| (stage, Duration::from_nanos(*nanos)))
    }

    /// The sum of all stages and pauses up to the last mark.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.spent.iter().fold(0, |sum, more| sum.saturating_add(*more)))
    }

    /// The sum of all stages and pauses up to `now`, for a running clock.
    #[must_use]
    pub fn elapsed_at(&self, now: Instant) -> Duration {
        self.elapsed() + now.saturating_duration_since(self.since)
    }

    /// The instant of the last mark.
    pub(crate) const fn marked_at(&self) -> Instant {
        self.since
    }

    /// Formats the clock as a suffix for an error message: a space, then the `Display` output in brackets.
    /// The suffix is empty if every stage took less than a millisecond.
    #[doc(hidden)]
    #[must_use]
    pub fn in_brackets(&self) -> impl fmt::Display {
        if self.named().any(|(_, spent)| spent.as_millis() > 0) {
            format!(" ({self})")
        } else {
            String::new()
        }
    }

    /// The stages and the pause that took time, by name.
    fn named(&self) -> impl Iterator<Item = (&'static str, Duration)> {
        let names = Stage::ALL.map(Stage::as_str).into_iter().chain(["Pause"]);
        names.zip(self.spent.map(Duration::from_nanos)).filter(|(_, spent)| !spent.is_zero())
    }

    fn slot(&self, slot: usize) -> Option<Duration> {
        (self.entered & (1 << slot) != 0).then(|| Duration::from_nanos(self.spent[slot]))
    }

    #[inline]
    fn mark(&mut self, slot: u8, now: Instant) {
        if now > self.since {
            let passed = now - self.since;
            let spent = &mut self.spent[self.current as usize];
            *spent = spent.saturating_add(u64::try_from(passed.as_nanos()).unwrap_or(u64::MAX));
            self.since = now;
        }
        self.current = slot;
        self.entered |= 1 << slot;
    }
}

impl fmt::Display for StageClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (name, spent) in self.named().filter(|(_, spent)| spent.as_millis() > 0) {
            write!(f, "{}{name} {} ms", mem::replace(&mut separator, ", "), spent.as_millis())?;
        }
        if separator.is_empty() { f.write_str("under 1 ms in each stage") } else { Ok(()) }
    }
}

impl fmt::Debug for StageClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("StageClock");
        self.named().fold(&mut fields, |fields, (name, spent)| fields.field(name, &spent)).finish()
    }
}

/// The slot of pauses.
const PAUSE: usize = Stage::ALL.len();

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn stage_durations_add_up_to_the_elapsed_time(marks in proptest::collection::vec((0usize..8, 0u64..1 << 40), 0..50)) {
            let start = Instant::now();
            let mut clock = StageClock::start(Stage::Route, start);
            let mut now = start;
            for (slot, step) in marks {
                now += Duration::from_nanos(step);
                match Stage::ALL.get(slot) {
                    Some(stage) => clock.enter(*stage, now),
                    None => clock.pause(now),
                }
            }
            clock.stop(now);
            let sum: Duration = clock.stages().map(|(_, spent)| spent).sum::<Duration>() + clock.paused().unwrap_or_default();
            prop_assert_eq!(sum, now - start);
            prop_assert_eq!(clock.elapsed(), now - start);
        }
    }

    #[test]
    fn the_stage_is_the_one_entered_last_and_none_in_a_pause() {
        let now = Instant::now();
        let mut clock = StageClock::start(Stage::Route, now);
        clock.enter(Stage::Writing, now);
        clock.stop(now);
        assert_eq!(clock.stage(), Some(Stage::Writing));
        clock.pause(now);
        assert_eq!(clock.stage(), None);
    }

    #[test]
    fn the_texts_name_the_stages_that_took_time() {
        let start = Instant::now();
        let mut clock = StageClock::start(Stage::Route, start);
        clock.enter(Stage::Admission, start);
        clock.enter(Stage::Connect, start + Duration::from_micros(5));
        assert_eq!([clock.to_string(), clock.in_brackets().to_string()], ["under 1 ms in each stage", ""]);
        clock.pause(start + Duration::from_micros(12_005));
        clock.stop(start + Duration::from_micros(32_005));
        assert_eq!(clock.in_brackets().to_string(), " (Connect 12 ms, Pause 20 ms)");
        assert_eq!(format!("{clock:?}"), "StageClock { Admission: 5µs, Connect: 12ms, Pause: 20ms }");
    }

    #[test]
    fn a_stage_never_entered_is_none_rather_than_zero() {
        let clock = StageClock::start(Stage::Admission, Instant::now());
        assert_eq!(clock.spent(Stage::Admission), Some(Duration::ZERO));
        assert_eq!(clock.spent(Stage::Connect), None);
        assert_eq!(clock.paused(), None);
    }
}
