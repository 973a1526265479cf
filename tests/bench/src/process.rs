//! A running client, and the lines that it prints.

use std::{
    io::{BufRead, BufReader, Write},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{Measurement, Result};

/// The process is killed when this value is dropped.
#[derive(Debug)]
pub(crate) struct ClientProcess {
    child: Child,
    /// Each line with its time since the start of the process.
    lines: Receiver<(String, Duration)>,
    first_response: Option<Duration>,
}

impl ClientProcess {
    /// Starts a client that prints one measurement, and waits for its end.
    pub(crate) fn run(command: &mut Command) -> Result<Measurement> {
        let mut process = Self::spawn(command.stdin(Stdio::null()))?;
        let measurement = process.read_measurement()?;
        let status = process.child.wait()?;
        if status.success() { Ok(measurement) } else { Err(format!("it ended with {status}").into()) }
    }

    /// Starts a client that responds to each line of its input with a line of JSON.
    pub(crate) fn start(command: &mut Command) -> Result<Self> {
        // A suspended process does not see the end of its input, but the system hangs up an orphaned group
        // that has one.
        Self::spawn(command.stdin(Stdio::piped()).process_group(0))
    }

    fn spawn(command: &mut Command) -> Result<Self> {
        let start = Instant::now();
        let child = command.stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| format!("{}: {error}", command.get_program().display()))?;
        let output = BufReader::new(child.stdout.take().ok_or("no output")?);
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send((line, start.elapsed())))
        });
        Ok(Self { child, lines, first_response: None })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a command that measures. The process is then suspended, so that it takes no processor time from
    /// other clients.
    pub(crate) fn measure(&mut self, command: &str) -> Result<Measurement> {
        self.send(command)?;
        let measurement = self.read_measurement()?;
        kill_process(Pid::from_child(&self.child), Signal::STOP)?;
        Ok(measurement)
    }

    /// Sends another command and returns the response. The process keeps running.
    pub(crate) fn call(&mut self, command: &str) -> Result<String> {
        self.send(command)?;
        self.read_line()
    }

    fn send(&mut self, command: &str) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::CONT)?;
        self.tell(command)
    }

    /// Sends a command to a process that is not suspended, and waits for no response.
    pub(crate) fn tell(&mut self, command: &str) -> Result<()> {
        Ok(writeln!(self.child.stdin.as_mut().ok_or("no input")?, "{command}")?)
    }

    fn read_measurement(&mut self) -> Result<Measurement> {
        let measurement: Measurement = serde_json::from_str(&self.read_line()?)?;
        Ok(Measurement { first_ns: self.first_response.map(|time| time.as_nanos() as u64), ..measurement })
    }

    fn read_line(&mut self) -> Result<String> {
        loop {
            match self.lines.recv_timeout(LIMIT) {
                // An empty line announces the first response.
                Ok((line, time)) if line.is_empty() => _ = self.first_response.get_or_insert(time),
                Ok((line, _)) => return Ok(line),
                Err(RecvTimeoutError::Timeout) => return Err(format!("no result within {LIMIT:?}").into()),
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(format!("it ended with {}", self.child.wait()?).into());
                }
            }
        }
    }
}

impl Drop for ClientProcess {
    fn drop(&mut self) {
        // Nothing depends on how it ended.
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// The time limit of each line.
const LIMIT: Duration = Duration::from_secs(90);

#[cfg(test)]
mod tests {
    use rustix::process::{WaitOptions, waitpid};

    use super::*;

    #[test]
    fn one_process_serves_all_runs_and_is_suspended_between_them() {
        let mut process = ClientProcess::start(&mut Command::new("cat")).unwrap();
        for requests in [3, 4] {
            assert_eq!(process.measure(&format!(r#"{{"requests":{requests}}}"#)).unwrap().requests, requests);
            let changed = waitpid(Some(Pid::from_child(&process.child)), WaitOptions::UNTRACED).unwrap();
            assert!(changed.unwrap().1.stopped());
        }
    }
}
