//! A process with members of groups. It serves all rounds, so that Java is warmed up only once.
//!
//! It reads one command per line until its input ends, and responds to each with a line of JSON.
//!
//! | command | effect | response |
//! |---|---|---|
//! | `concurrent GROUP TOPIC CONCURRENCY MESSAGES` | a member counts that many messages and leaves | [`Measurement`] |
//! | `ordered GROUP TOPIC CONCURRENCY MESSAGES` | the same in order, with a handler that waits | [`Measurement`] |
//! | `join GROUP TOPIC CONCURRENCY` | starts a member whose handler records the delivery and waits | `null` |
//! | `leave` | shuts the newest such member down | `null` |
//! | `deliveries` | takes the records | a list of [`Delivery`] |

use std::net::SocketAddr;

use rocketmq_bench_client::threads_and_peak;

use crate::{Measurement, Result, process::ClientProcess, program::ClientProgram};

/// The start of a handler: the number of older members, the queue, the offset, and nanoseconds since the
/// start of the process.
pub(super) type Delivery = (usize, u32, i64, u64);

/// The process ends when this value is dropped.
pub(super) struct MemberProcess {
    pub(super) name: String,
    process: ClientProcess,
    groups: usize,
}

impl MemberProcess {
    pub(super) fn start(program: ClientProgram, namesrv: SocketAddr) -> Result<Self> {
        let process = ClientProcess::start(program.command().arg(namesrv.to_string()))?;
        Ok(Self { name: program.name, process, groups: 0 })
    }

    /// Measures the only member of a new group. `mode` is `concurrent` or `ordered`.
    pub(super) fn measure(
        &mut self,
        mode: &str,
        topic: &str,
        concurrency: usize,
        messages: u32,
    ) -> Result<Measurement> {
        self.groups += 1;
        let command = format!("{mode} {}-{} {topic} {concurrency} {messages}", self.name, self.groups);
        let measurement = self.process.measure(&command).map_err(|error| format!("`{command}`: {error}"))?;
        let (threads, peak_rss_bytes) = threads_and_peak(&self.process.id().to_string())?;
        Ok(Measurement { threads, peak_rss_bytes, ..measurement })
    }

    pub(super) fn join(&mut self, topic: &str, concurrency: usize) -> Result<()> {
        self.call(&format!("join {} {topic} {concurrency}", self.name)).map(drop)
    }

    pub(super) fn leave(&mut self) -> Result<()> {
        self.call("leave").map(drop)
    }

    pub(super) fn deliveries(&mut self) -> Result<Vec<Delivery>> {
        Ok(serde_json::from_str(&self.call("deliveries")?)?)
    }

    fn call(&mut self, command: &str) -> Result<String> {
        self.process.call(command).map_err(|error| format!("`{command}` of {}: {error}", self.name).into())
    }
}
