//! A snapshot of the requests in flight.

use std::{fmt, time::Duration};

use tokio::time::Instant;

use crate::{
    codec::command::{Code, Opaque},
    core::{generation::PendingRequestOwner, pending::GenerationTable, request::Snapshot, stage::Stage},
    io::peer::Peer,
};

/// A snapshot of the requests in flight. Connections are sampled one after another, so the snapshot is not
/// atomic.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct InFlight {
    /// The requests, grouped by peer and connection. The order within a connection is unspecified.
    pub requests: Vec<InFlightRequest>,
    /// The number of requests left out because the snapshot reached its size limit.
    pub omitted: u64,
}

/// A request in flight, or a tombstone: an abandoned request whose response may still arrive.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct InFlightRequest {
    /// The destination peer.
    pub peer: Peer,
    /// The connection that carried the request.
    pub generation: PendingRequestOwner,
    /// The request's correlation id on its connection.
    pub opaque: Opaque,
    /// The request code.
    pub code: Code,
    /// The current stage; `None` for a tombstone.
    pub stage: Option<Stage>,
    /// The time since the request started.
    pub age: Duration,
    /// The time left until the deadline: zero for a tombstone, and [`Duration::MAX`] if there is no deadline.
    pub budget_left: Duration,
    /// The bytes charged at admission.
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
