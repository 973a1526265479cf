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

use std::{
    io::{BufRead, BufReader, Write},
    net::SocketAddr,
    process::{Child, ChildStdout, Stdio},
};

use rocketmq_bench_client::threads_and_peak;
use serde_json::Value;

use crate::{Measurement, Result, program::ClientProgram};

/// The start of a handler: the number of older members, the queue, the offset, and nanoseconds since the start of the process.
pub(super) type Delivery = (usize, u32, i64, u64);

/// The process ends when this value is dropped.
pub(super) struct MemberProcess {
    pub(super) name: String,
    process: Child,
    output: BufReader<ChildStdout>,
    groups: usize,
}

impl MemberProcess {
    pub(super) fn start(program: ClientProgram, namesrv: SocketAddr) -> Result<Self> {
        let mut process = program
            .command()
            .arg(namesrv.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(process.stdout.take().ok_or("no output")?);
        Ok(Self { name: program.name, process, output, groups: 0 })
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
        let response =
            self.call(&format!("{mode} {}-{} {topic} {concurrency} {messages}", self.name, self.groups))?;
        let (threads, peak_rss_bytes) = threads_and_peak(&self.process.id().to_string())?;
        Ok(Measurement { threads, peak_rss_bytes, ..serde_json::from_value(response)? })
    }

    pub(super) fn join(&mut self, topic: &str, concurrency: usize) -> Result<()> {
        self.call(&format!("join {} {topic} {concurrency}", self.name)).map(drop)
    }

    pub(super) fn leave(&mut self) -> Result<()> {
        self.call("leave").map(drop)
    }

    pub(super) fn deliveries(&mut self) -> Result<Vec<Delivery>> {
        Ok(serde_json::from_value(self.call("deliveries")?)?)
    }

    fn call(&mut self, command: &str) -> Result<Value> {
        writeln!(self.process.stdin.as_mut().ok_or("no input")?, "{command}")?;
        let mut line = String::new();
        if self.output.read_line(&mut line)? == 0 {
            return Err(format!("{} ended during `{command}`", self.name).into());
        }
        Ok(serde_json::from_str(&line)?)
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        // This closes its input first. Nothing depends on how it ended.
        _ = self.process.wait();
    }
}
