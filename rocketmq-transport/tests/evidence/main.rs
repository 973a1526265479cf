//! The details of a failure besides its stage and certainty: when the peer last sent anything, whether our
//! process stalled, the cause of a lost connection, the late response, the requests in flight, and the number
//! of suppressed log lines.

mod in_flight;
mod late;
mod lost;
mod storms;
#[cfg(test)]
mod support;
mod timeouts;
