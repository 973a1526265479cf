//! One request under one deadline: the stage in which it fails, whether the peer may have acted, and that
//! other requests are not affected. The peer counts what it receives.
//!
//! These modules test the core of the design. The head of each other module names its subject.
//!
//! | mechanism | modules |
//! |---|---|
//! | one deadline for all stages | `deadline`; `connecting`, `queued` and `writing` for single stages; `dropped` for each stage in turn |
//! | withdrawal of queued requests | `queued`; `full_link` with real sockets |
//! | admission, by requests and retained bytes | `admission` |
//! | connection generations | `late` for responses of an older generation; `silence`, `replacing` and `draining` for replacing a connection |
//! | late, unsolicited and foreign responses | `late`; `tombstones` and `abandoned` for requests that were given up |
//!
//! Time is paused and pipes are in memory, except in the tests with sockets.

#![cfg(test)]

mod abandoned;
mod admission;
mod backoff;
mod checks;
mod closing;
mod connecting;
mod deadline;
mod dedicated;
mod draining;
mod dropped;
#[cfg(target_os = "linux")]
mod full_link;
mod going_away;
mod idle_channels;
mod late;
mod log_layer;
mod logging;
mod malformed;
#[path = "../support/observed_pipe.rs"]
mod observed_pipe;
mod overdue;
mod overtime;
mod partial_writes;
mod peer_requests;
mod queued;
mod replacing;
mod runtime_end;
mod runtimes;
mod silence;
mod slow_handler;
mod slow_reader;
mod sockets;
mod stalled_writes;
mod stalls;
mod support;
mod tombstones;
mod user_code;
mod writing;
