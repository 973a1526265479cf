//! A row of the grid, and the process that runs its consumers. It serves all cells, so that Java is warmed up
//! only once.
//!
//! The process reads one command per line until its input ends, and responds to each with a [`Measurement`]
//! of the time since the last one.
//!
//! | command | effect |
//! |---|---|
//! | `join KIND IS_ORDERED HANDLER NAMESRV GROUP TOPIC` | starts a consumer; [`PLAIN`] is one handler |
//! | `lap MESSAGES MILLISECONDS` | waits until the consumer has handled that many messages in all, or for that time |
//! | `leave` | shuts the consumer down |

use std::{fmt, net::SocketAddr, time::Duration};

use super::servers::Topic;
use crate::{Measurement, Result, foreign, process::ClientProcess, program::ClientProgram};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Java,
    Group,
    Pull,
    Pop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row {
    pub(super) is_ordered: bool,
    pub(super) kind: Kind,
}

impl Row {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let kinds = [Kind::Java, Kind::Group, Kind::Pull, Kind::Pop];
        [false, true].into_iter().flat_map(move |is_ordered| kinds.map(|kind| Self { is_ordered, kind }))
    }

    /// Java's listener of the same order.
    pub(super) const fn of_java(self) -> Self {
        Self { kind: Kind::Java, ..self }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.kind {
            Kind::Java => "Java",
            Kind::Group => "group",
            Kind::Pull => "pull",
            Kind::Pop => "POP",
        };
        write!(f, "{name}{}", if self.is_ordered { ", ordered" } else { "" })
    }
}

/// The process ends when this value is dropped.
pub(super) struct RowProcess {
    pub(super) row: Row,
    process: ClientProcess,
    groups: usize,
    /// The messages that the last consumer has counted.
    handled: u64,
}

impl RowProcess {
    pub(super) fn start(row: Row) -> Result<Self> {
        let program = if row.kind == Kind::Java { foreign::grid_row()? } else { ClientProgram::grid_row() };
        Ok(Self { row, process: ClientProcess::start(&mut program.command())?, groups: 0, handled: 0 })
    }

    /// The group of the last consumer.
    pub(super) fn group(&self) -> String {
        format!("{:?}-{}-{}", self.row.kind, self.row.is_ordered, self.groups)
    }

    /// Starts the only consumer of a new group.
    pub(super) fn join(&mut self, handler: &str, namesrv: SocketAddr, topic: Topic) -> Result<()> {
        self.groups += 1;
        self.handled = 0;
        let (Row { kind, is_ordered }, group, topic) = (self.row, self.group(), topic.name());
        self.call(&format!("join {kind:?} {is_ordered} {handler} {namesrv} {group} {topic}")).map(drop)
    }

    pub(super) fn lap(&mut self, messages: u32, limit: Duration) -> Result<Measurement> {
        self.call(&format!("lap {messages} {}", limit.as_millis()))
    }

    /// Also suspends the process.
    pub(super) fn leave(&mut self) -> Result<()> {
        self.process.measure("leave").map(drop)
    }

    /// Measures a new consumer in a backlog, after its start.
    pub(super) fn drain(&mut self, handler: &str, namesrv: SocketAddr, topic: Topic) -> Result<Measurement> {
        self.drain_after(LEAD_TIME, handler, namesrv, topic)
    }

    /// Like [`Self::drain`], with another lead time. A backlog that is read whole has none.
    pub(super) fn drain_after(
        &mut self,
        lead_time: Duration,
        handler: &str,
        namesrv: SocketAddr,
        topic: Topic,
    ) -> Result<Measurement> {
        self.join(handler, namesrv, topic)?;
        // Java's orderly consumer starts its queues one after the other, and pulls none of them a second time
        // before the last has started.
        let measured = if topic.is_read_whole() {
            // The clock must run before the start ends. Java then fetches much faster than it handles, and
            // that work would not count.
            let starts_in_turn = self.row == Row { kind: Kind::Java, is_ordered: true };
            self.lap(if starts_in_turn { RESPONSE * (topic.queues - 1) } else { 1 }, LIMIT)?;
            self.lap(topic.readable(), LIMIT)?
        } else {
            self.lap(2 * RESPONSE * topic.busy_queues(), LIMIT)?;
            self.lap(topic.readable() / 4, lead_time)?;
            self.lap(topic.readable() / 5 * 4, RUN_TIME)?
        };
        self.leave()?;
        let stored = u64::from(topic.readable());
        if matches!(handler, ORDERED_BATCHES | SLOW_BATCHES) && self.handled != stored {
            let Self { row, handled, .. } = self;
            return Err(
                format!("{row}: {handled} of {stored} messages came in order within {LIMIT:?}").into()
            );
        }
        Ok(measured)
    }

    fn call(&mut self, command: &str) -> Result<Measurement> {
        let line =
            self.process.call(command).map_err(|error| format!("`{command}` of {}: {error}", self.row))?;
        let measured: Measurement = serde_json::from_str(&line)?;
        self.handled += measured.requests;
        Ok(measured)
    }
}

/// The handler that only yields.
pub(super) const PLAIN: &str = "plain";
/// Yields once for a batch.
pub(super) const BATCHES: &str = "batches";
/// As [`BATCHES`], but a message counts only if it is the next one of its queue.
pub(super) const ORDERED_BATCHES: &str = "ordered-batches";
/// As [`ORDERED_BATCHES`], but with larger batches, for each of which the handler sleeps.
pub(super) const SLOW_BATCHES: &str = "slow-batches";
/// As [`PLAIN`], but some messages fail.
pub(super) const FAILING: &str = "failing";
/// As [`PLAIN`], but our consumer has a larger `max_buffered_bytes`.
pub(super) const MORE_BYTES: &str = "more-bytes";
/// As [`MORE_BYTES`], and with a large `max_buffered`.
pub(super) const MORE_MESSAGES: &str = "more-messages";
/// The messages of a full response.
const RESPONSE: u32 = 32;
const LIMIT: Duration = Duration::from_secs(60);
/// From the start of all queues to the measurement.
pub(super) const LEAD_TIME: Duration = Duration::from_millis(700);
const RUN_TIME: Duration = Duration::from_secs(1);
