//! The requests in flight, for the report and for SIGUSR1.

use std::fmt;

use rocketmq_client::Producer;
use rocketmq_transport::{Code, InFlightRequest};
use serde::Serialize;

/// The requests in flight at one moment.
#[derive(Debug, Serialize)]
pub(crate) struct InFlightSnapshot {
    requests: Vec<RequestSnapshot>,
    /// The number of requests that are not listed.
    omitted: u64,
}

/// A request in flight, or one that ended without its response.
#[derive(Debug, Serialize)]
struct RequestSnapshot {
    peer: String,
    generation: u64,
    opaque: i32,
    /// The request code.
    request: i32,
    /// None if the request has ended; its response may still come.
    stage: Option<&'static str>,
    age_ms: u64,
    /// None without a limit.
    budget_left_ms: Option<u64>,
    bytes: u64,
    #[serde(skip)]
    text: String,
}

impl InFlightSnapshot {
    /// All requests of `producer`.
    pub(crate) fn all(producer: &Producer) -> Self {
        Self::filtered(producer, |_| true)
    }

    /// The sends of `producer`, without its heartbeats and route lookups; none if there is no send.
    pub(crate) fn sends(producer: &Producer) -> Option<Self> {
        let sends = Self::filtered(producer, |request| request.code == SEND_MESSAGE_V2);
        Some(sends).filter(|sends| !sends.requests.is_empty() || sends.omitted > 0)
    }

    fn filtered(producer: &Producer, matches: impl Fn(&InFlightRequest) -> bool) -> Self {
        let in_flight = producer.in_flight(MAX_EXAMINED);
        let requests: Vec<_> = in_flight.requests.iter().filter(|request| matches(request)).collect();
        let omitted = in_flight.omitted + requests.len().saturating_sub(MAX_LISTED) as u64;
        Self { requests: requests.into_iter().take(MAX_LISTED).map(RequestSnapshot::from).collect(), omitted }
    }
}

impl From<&InFlightRequest> for RequestSnapshot {
    fn from(request: &InFlightRequest) -> Self {
        Self {
            peer: request.peer.to_string(),
            generation: request.generation.get(),
            opaque: request.opaque.0,
            request: request.code.0,
            stage: request.stage.map(|stage| stage.as_str()),
            age_ms: u64::try_from(request.age.as_millis()).unwrap_or(u64::MAX),
            budget_left_ms: u64::try_from(request.budget_left.as_millis()).ok(),
            bytes: request.bytes,
            text: request.to_string(),
        }
    }
}

/// The number of requests, then a line for each.
impl fmt::Display for InFlightSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "in flight: {}", self.requests.len() as u64 + self.omitted)?;
        self.requests.iter().try_for_each(|request| write!(f, "\n  {}", request.text))?;
        match self.omitted {
            0 => Ok(()),
            omitted => write!(f, "\n  and {omitted} more"),
        }
    }
}

/// The request code of a send (`RequestCode.SEND_MESSAGE_V2`).
const SEND_MESSAGE_V2: Code = Code(310);
/// More than `--concurrency` allows.
const MAX_EXAMINED: usize = 20_000;
const MAX_LISTED: usize = 100;
