//! What has happened in a simulation: its own events and the log of its clients, with their simulated times.

use std::{
    fmt::Display,
    io,
    sync::{Arc, Mutex},
};

use rocketmq_transport::test_support::LogSink;
use tokio::time::Instant;
use tracing::subscriber::DefaultGuard;

use crate::support::network::lock;

#[derive(Clone, Debug)]
pub(super) struct History {
    began: Instant,
    lines: Arc<Mutex<Vec<String>>>,
}

impl History {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), lines: Arc::default() }
    }

    pub(super) fn note(&self, event: impl Display) {
        lock(&self.lines).push(format!("{:.3} {event}", self.began.elapsed().as_secs_f64()));
    }

    /// Adds the log of this thread, until the guard is dropped.
    pub(super) fn capture_log(&self) -> DefaultGuard {
        // Once a sink has existed, tracing no longer caches the interest of one thread for all.
        drop(LogSink::install());
        let history = self.clone();
        let subscriber = tracing_subscriber::fmt().without_time().with_target(false).with_ansi(false);
        tracing::subscriber::set_default(subscriber.with_writer(move || history.clone()).finish())
    }

    /// Forgets the lines so far, and returns them.
    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.lines))
    }
}

impl io::Write for History {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.note(String::from_utf8_lossy(line).trim());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
