//! The history of a simulation run: its own events and its clients' log lines, with simulated timestamps.
//!
//! Message number 17 appears as `m17`.

use std::{
    env,
    fmt::Display,
    fs::File,
    io::{self, Write as _},
    sync::{Arc, Mutex},
};

use rocketmq_transport::test_support::LogSink;
use tokio::time::Instant;
use tracing::{Level, subscriber::DefaultGuard};

use crate::support::{group_brokers::Brokers, network::lock};

#[derive(Clone, Debug)]
pub(super) struct History {
    began: Instant,
    lines: Arc<Mutex<Vec<String>>>,
    /// The file that `HISTORY` names. Unlike `lines`, it is never cleared.
    file: Option<Arc<File>>,
}

impl History {
    pub(super) fn new() -> Self {
        let open = |path| {
            File::options().create(true).append(true).open(path).expect("HISTORY names a writable file")
        };
        Self {
            began: Instant::now(),
            lines: Arc::default(),
            file: env::var_os("HISTORY").map(open).map(Arc::new),
        }
    }

    pub(super) fn note(&self, event: impl Display) {
        let line = format!("{} {event}", self.time(Instant::now()));
        if let Some(mut file) = self.file.as_deref() {
            writeln!(file, "{line}").expect("room for the history");
        }
        lock(&self.lines).push(line);
    }

    /// The number of lines that contain `text`.
    pub(super) fn count(&self, text: &str) -> usize {
        lock(&self.lines).iter().filter(|line| line.contains(text)).count()
    }

    /// Formats `at` as a history timestamp: seconds since the start of the run.
    fn time(&self, at: Instant) -> String {
        format!("{:.3}", (at - self.began).as_secs_f64())
    }

    /// Captures this thread's log until the guard is dropped. Set `LEVEL=debug` to include every request.
    pub(super) fn capture_log(&self) -> DefaultGuard {
        // Installing a sink once stops `tracing` from caching one thread's callsite interest for all threads.
        drop(LogSink::install());
        let history = self.clone();
        let level =
            env::var("LEVEL").map_or(Level::INFO, |level| level.parse().expect("LEVEL is a log level"));
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(level)
            .without_time()
            .with_target(false)
            .with_ansi(false);
        tracing::subscriber::set_default(subscriber.with_writer(move || history.clone()).finish())
    }

    /// The history of the message involved in the first violation in `lines`, as the application and the
    /// brokers saw it.
    pub(super) fn excerpt(&self, lines: &[String], brokers: &Brokers) -> Vec<String> {
        let Some(first) = lines.iter().position(|line| line.contains("VIOLATION")) else { return Vec::new() };
        let Some(message) = messages_in(&lines[first]).next() else {
            // The violation is not about one message.
            return lines[first.saturating_sub(30)..=first].to_vec();
        };
        let of_records = brokers.log.iter().enumerate().filter(|(_, record)| record.message == message).map(
            |(index, record)| {
                let committed = record.committed_at.map_or_else(|| "never".to_owned(), |at| self.time(at));
                format!("record {index} is in {}; committed: {committed}", record.queue)
            },
        );
        let at_brokers = brokers
            .custodies
            .of(message)
            .iter()
            .map(|it| format!("{} p{} at {}: {:?}", self.time(it.from), it.host, it.queue, it.how));
        let in_application = lines.iter().filter(|line| messages_in(line).any(|it| it == message));
        let mut events = Vec::from_iter(at_brokers.chain(in_application.cloned()));
        events.sort_by_cached_key(|line| line.split(' ').next()?.replace('.', "").parse::<u64>().ok());
        of_records.chain(events).collect()
    }

    /// Removes and returns the lines recorded so far.
    pub(super) fn take(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.lines))
    }
}

/// The numbers of the messages that `line` names.
fn messages_in(line: &str) -> impl Iterator<Item = usize> {
    line.split(|it: char| !it.is_alphanumeric()).filter_map(|word| word.strip_prefix('m')?.parse().ok())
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
