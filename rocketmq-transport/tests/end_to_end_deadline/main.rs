//! One request under one deadline: the stage in which it fails, whether the peer may have acted, and that
//! other requests are not affected. The peer counts what it receives.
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
