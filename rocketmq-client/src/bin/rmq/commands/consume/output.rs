//! Writes to standard output on a blocking thread, so that a full pipe cannot delay an interrupt.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use crate::{error::CommandError, output::stdout};

/// A write of several lines in progress. Dropping it stops the thread before its next write.
pub(super) struct LineWrite {
    thread: JoinHandle<io::Result<()>>,
    progress: Arc<Progress>,
}

/// `Relaxed`, because neither guards memory.
#[derive(Default)]
struct Progress {
    lines: AtomicUsize,
    is_stopped: AtomicBool,
}

impl LineWrite {
    pub(super) fn begin(lines: Vec<Vec<u8>>) -> Self {
        let progress = Arc::<Progress>::default();
        let of_thread = Arc::clone(&progress);
        Self { thread: spawn_blocking(move || write(&lines, &of_thread)), progress }
    }

    /// The number of lines that were written whole.
    pub(super) fn written(&self) -> usize {
        self.progress.lines.load(Relaxed)
    }

    /// Waits briefly, and returns whether all lines are written. Must not be called again after it returns
    /// `true` or an error. Cancel safe.
    pub(super) async fn wait(&mut self) -> Result<bool, CommandError> {
        let Ok(ended) = timeout(PROGRESS_INTERVAL, &mut self.thread).await else { return Ok(false) };
        let failure = |error: io::Error| match error.kind() {
            io::ErrorKind::BrokenPipe => CommandError::OutputClosed,
            _ => CommandError::failed(format_args!("the output cannot be written: {error}")),
        };
        ended.unwrap_or_else(|error| Err(error.into())).map(|()| true).map_err(failure)
    }
}

impl Drop for LineWrite {
    fn drop(&mut self) {
        self.progress.is_stopped.store(true, Relaxed);
    }
}

fn write(mut lines: &[Vec<u8>], progress: &Progress) -> io::Result<()> {
    while !lines.is_empty() && !progress.is_stopped.load(Relaxed) {
        let mut bytes = 0;
        let fits = |line: &&Vec<u8>| {
            bytes += line.len();
            bytes <= ATOMIC_WRITE
        };
        let (together, rest) = lines.split_at(lines.iter().take_while(fits).count().max(1));
        match together {
            [line] => stdout::write(line)?,
            _ => stdout::write(&together.concat())?,
        }
        progress.lines.fetch_add(together.len(), Relaxed);
        lines = rest;
    }
    Ok(())
}

/// Pipe writes up to this size are atomic, so we know exactly which lines the reader can have received.
const ATOMIC_WRITE: usize = 4_096;
/// How often progress is checked while the write is blocked, so that finished lines can be acked.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);
