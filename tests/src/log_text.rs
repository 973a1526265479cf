//! A log as a subscriber prints it, and what `rmq explain` finds in it.

use std::{
    io::{self, Write},
    process::{Command, Stdio},
    sync::{Arc, Mutex},
};

use serde_json::Value;
use tracing_subscriber::fmt::MakeWriter;

/// Collects what a subscriber prints. Clones share the text.
#[derive(Clone, Debug, Default)]
pub struct LogText(Arc<Mutex<Vec<u8>>>);

impl LogText {
    /// The lines so far.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().expect("no writer panics")).into_owned()
    }
}

impl Write for LogText {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no writer panics").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for LogText {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

/// Runs `rmq explain` on `log`, and returns its report in the `output` format. Panics if the program fails.
#[must_use]
pub fn explain(output: &str, log: &str) -> String {
    let mut command = Command::new(crate::rmq::program());
    command.args(["explain", "--output", output]).env_clear().stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("the program starts");
    child.stdin.take().expect("a pipe").write_all(log.as_bytes()).expect("it reads");
    let ended = child.wait_with_output().expect("it ends");
    assert!(ended.status.success(), "{ended:?}");
    String::from_utf8(ended.stdout).expect("text")
}

/// The groups of failures in `log`, and the summary. Panics if a line is unreadable.
#[must_use]
pub fn explain_json(log: &str) -> (Vec<Value>, Value) {
    let report = explain("json", log);
    let mut groups: Vec<Value> = report.lines().map(|line| line.parse().expect(line)).collect();
    let summary = groups.pop().expect("a summary");
    assert_eq!(summary["unreadable_lines"], 0, "{log}");
    (groups, summary)
}
