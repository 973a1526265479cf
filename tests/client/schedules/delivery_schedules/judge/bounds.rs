//! The bounds on time, cost and growth that a service has to keep.

use std::time::Duration;

/// The time from storing a healthy message to the end of its handler, if nothing disturbs the service. A backlog adds its own time.
pub(crate) const DELAY: Duration = Duration::from_secs(20);
/// The same from the end of a fault. A lock or an invisible time may have to expire first, and a route has to be read again.
pub(crate) const RECOVERY: Duration = Duration::from_secs(120);
/// The time after a fault or a deployment in which it can still make a call fail, or a message come twice.
pub(crate) const AFTERMATH: Duration = Duration::from_secs(45);

/// Requests and dials in a minute without messages, for each process and for the queues.
pub(crate) const REQUESTS_PER_PROCESS: f64 = 200.0;
pub(crate) const REQUESTS_OF_QUEUES: f64 = 200.0;
/// What a replica adds for each process. Its two members read their lists there every 2 s, and send heartbeats.
pub(crate) const REQUESTS_PER_REPLICA: f64 = 70.0;
/// How many times as many there may be around a fault.
pub(crate) const REQUESTS_IN_FAULTS: f64 = 4.0;
/// The requests that a stored message adds, from its send to its ack.
pub(crate) const REQUESTS_PER_MESSAGE: f64 = 4.0;
/// How often a message, or a byte of a body, is fetched on average if nothing disturbs the service.
pub(crate) const FETCHES: f64 = 1.05;
/// What a slow cluster adds to that, in bytes. Bodies of ten bytes are fetched again for a start, a hand-over or an ordered retry.
pub(crate) const SMALL_FETCHED_BYTES: f64 = 10_000.0;
/// How often a byte is fetched while processes come and go, from 1 MB on.
/// A new owner fetches the buffer of the old one, and the message before its offset.
pub(crate) const FETCHES_IN_DEPLOYMENTS: f64 = 5.0;

/// By how many bytes the heap may grow. Two tables grow until their limits apply: the topics of a producer's batches (115 KiB)
/// and of its metrics (32 KiB).
pub(crate) const HEAP_GROWTH: i64 = 256 << 10;
