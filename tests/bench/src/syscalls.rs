//! Counts the system calls of a client from outside.

use std::{
    fs,
    process::{Command, Stdio},
};

use tempfile::NamedTempFile;

use crate::{ClientOptions, Measurement, Result, program::ClientProgram};

/// The program that counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyscallCounter {
    /// Trace points of the kernel, which cost a request a few hundred nanoseconds.
    Perf,
    /// A tracer that stops the process at each call. The client is several times slower, so more responses
    /// arrive together and it makes fewer calls per request.
    Strace,
}

impl SyscallCounter {
    /// The first counter that works here.
    pub(crate) fn find() -> Option<Self> {
        [Self::Perf, Self::Strace].into_iter().find(|counter| {
            let mut command = Command::new(counter.program());
            command
                .args(counter.arguments("/dev/null"))
                .arg("true")
                .stdin(Stdio::null())
                .stderr(Stdio::null());
            command.status().is_ok_and(|status| status.success())
        })
    }

    pub(crate) const fn program(self) -> &'static str {
        match self {
            Self::Perf => "perf",
            Self::Strace => "strace",
        }
    }

    /// Runs the client without a warm-up, so that only the few calls of its start do not belong to measured
    /// requests.
    pub(crate) fn run(self, program: &ClientProgram, options: ClientOptions) -> Result<Measurement> {
        let file = NamedTempFile::new()?.into_temp_path();
        let program = program.started_by(self.program(), self.arguments(&file.display().to_string()));
        let measurement = program.run(&ClientOptions { warm_up_ms: 0, ..options })?;
        let text = fs::read_to_string(&file)?;
        let count = |name: &&str| self.count(&text, name);
        Ok(Measurement {
            writes: Some(SOCKET_WRITES.iter().map(count).sum()),
            wakes: Some(count(&WAKE)),
            futexes: Some(count(&FUTEX)),
            ..measurement
        })
    }

    /// The arguments before the measured program, with which the counts are written to `file`.
    fn arguments(self, file: &str) -> Vec<String> {
        let calls = SOCKET_WRITES.iter().chain([&WAKE, &FUTEX]);
        let (options, calls) = match self {
            Self::Perf => {
                ("stat -x , -o", calls.map(|name| format!("{TRACE_POINT}{name}")).collect::<Vec<_>>())
            }
            Self::Strace => ("-f -c -o", calls.map(|name| (*name).to_owned()).collect()),
        };
        let options = options.split(' ').chain([file, "-e"]).map(str::to_owned);
        options.chain([calls.join(",")]).collect()
    }

    /// The number of calls of `name` in the output of the counter.
    fn count(self, text: &str, name: &str) -> u64 {
        let count = |line: &str| match self {
            // The count, a unit and the trace point.
            Self::Perf => {
                let mut columns = line.split(',');
                let count = columns.next()?.parse().ok();
                count.filter(|_| columns.any(|column| column.strip_prefix(TRACE_POINT) == Some(name)))
            }
            // Share, seconds, microseconds per call, calls, errors if there were any, and the name.
            Self::Strace => {
                let columns = Vec::from_iter(line.split_whitespace());
                columns.get(3)?.parse().ok().filter(|_| columns.last() == Some(&name))
            }
        };
        text.lines().find_map(count).unwrap_or(0)
    }
}

const TRACE_POINT: &str = "syscalls:sys_enter_";
const SOCKET_WRITES: [&str; 3] = ["sendto", "sendmsg", "writev"];
/// The runtime wakes a thread that waits for sockets with a write to an `eventfd`.
const WAKE: &str = "write";
const FUTEX: &str = "futex";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_both_counters_are_read() {
        let perf = "# started on Mon Nov 30 04:30:00 2026\n\n5835,,syscalls:sys_enter_sendto,7000,100.00,,\n\
                    12,,syscalls:sys_enter_write,7000,100.00,,\n";
        let strace = "% time     seconds  usecs/call     calls    errors syscall\n\
                      ------ ----------- ----------- --------- --------- ------------------\n \
                      80.00    0.004000          10      5835           sendto\n \
                      20.00    0.001000          10        12         3 write\n\
                      100.00    0.005000          10      5847         3 total\n";
        for (counter, text) in [(SyscallCounter::Perf, perf), (SyscallCounter::Strace, strace)] {
            let counts = ["sendto", "write", "futex"].map(|name| counter.count(text, name));
            assert_eq!(counts, [5_835, 12, 0], "{counter:?}");
        }
    }
}
