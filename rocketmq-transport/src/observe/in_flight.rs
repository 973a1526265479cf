//! A snapshot of the requests in flight.

use std::{fmt, time::Duration};

use tokio::time::Instant;

use crate::{
    codec::command::{Code, Opaque},
    core::{generation::PendingRequestOwner, pending::GenerationTable, request::Snapshot, stage::Stage},
    io::peer::Peer,
};

/// The requests in flight, each as it was when its connection was visited.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct InFlight {
    /// The requests, by peer and connection; within a connection in no order.
    pub requests: Vec<InFlightRequest>,
    /// The number of further requests beyond the limit of the snapshot.
    pub omitted: u64,
}

/// One request in flight, or the tombstone of one that was.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct InFlightRequest {
    /// Where it was sent.
    pub peer: Peer,
    /// On which connection.
    pub generation: PendingRequestOwner,
    /// Under which number.
    pub opaque: Opaque,
    /// The operation asked for.
    pub code: Code,
    /// Where it is; `None` for the tombstone of a request that has ended.
    pub stage: Option<Stage>,
    /// The time since its start.
    pub age: Duration,
    /// What is left until its deadline; zero for a tombstone, [`Duration::MAX`] for never.
    pub budget_left: Duration,
    /// The bytes it was charged with.
    pub bytes: u64,
}

impl InFlight {
    /// Adds the requests of one connection, up to `max` in all.
    pub(crate) fn add(&mut self, peer: &Peer, table: &GenerationTable, max: usize) {
        let now = Instant::now();
        let (records, all) = table.records(max.saturating_sub(self.requests.len()));
        self.omitted += (all - records.len()) as u64;
        for record in records {
            let Some(Snapshot { stage, age }) = record.snapshot(now) else { continue };
            let remaining = record.terms.deadline.remaining(now);
            self.requests.push(InFlightRequest {
                peer: peer.clone(),
                generation: table.owner(),
                opaque: record.opaque,
                code: record.terms.code,
                stage,
                age,
                budget_left: if stage.is_some() { remaining } else { Duration::ZERO },
                bytes: record.terms.bytes,
            });
        }
    }
}

impl fmt::Display for InFlightRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "request {} opaque {} on {}#{}: {} for {} ms, ",
            self.code,
            self.opaque,
            self.peer,
            self.generation,
            self.stage.map_or("Tombstone", Stage::as_str),
            self.age.as_millis(),
        )?;
        match self.budget_left {
            Duration::MAX => f.write_str("no limit")?,
            left => write!(f, "{} ms left", left.as_millis())?,
        }
        write!(f, ", {} bytes", self.bytes)
    }
}
