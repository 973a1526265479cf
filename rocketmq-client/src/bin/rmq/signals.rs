//! Signals: interrupts, and SIGUSR1.

use std::{io, process};

use tokio::signal;
use tokio_util::sync::CancellationToken;

use crate::error::CommandError;

/// A token that the first interrupt cancels. The second interrupt ends the process. On Unix, SIGTERM counts
/// as an interrupt.
pub(crate) fn interrupts() -> Result<CancellationToken, CommandError> {
    let mut signals = Interrupts::new().map_err(no_handler)?;
    let first = CancellationToken::new();
    let cancelled = first.clone();
    tokio::spawn(async move {
        signals.next().await;
        cancelled.cancel();
        signals.next().await;
        process::exit(INTERRUPTED);
    });
    Ok(first)
}

/// SIGUSR1, on which the requests in flight are listed. Windows has no such signal.
#[derive(Debug)]
pub(crate) struct SnapshotSignal {
    #[cfg(unix)]
    signal: signal::unix::Signal,
}

impl SnapshotSignal {
    pub(crate) fn listen() -> Result<Self, CommandError> {
        Ok(Self {
            #[cfg(unix)]
            signal: signal::unix::signal(signal::unix::SignalKind::user_defined1()).map_err(no_handler)?,
        })
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) {
        #[cfg(unix)]
        self.signal.recv().await;
        #[cfg(windows)]
        std::future::pending::<()>().await;
    }
}

#[cfg(unix)]
struct Interrupts {
    interrupt: signal::unix::Signal,
    terminate: signal::unix::Signal,
}

#[cfg(unix)]
impl Interrupts {
    fn new() -> io::Result<Self> {
        let interrupt = signal::unix::signal(signal::unix::SignalKind::interrupt())?;
        let terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
        Ok(Self { interrupt, terminate })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

#[cfg(windows)]
struct Interrupts(signal::windows::CtrlC);

#[cfg(windows)]
impl Interrupts {
    fn new() -> io::Result<Self> {
        signal::windows::ctrl_c().map(Self)
    }

    async fn next(&mut self) {
        self.0.recv().await;
    }
}

fn no_handler(error: io::Error) -> CommandError {
    CommandError::failed(format_args!("the signal handler cannot be installed: {error}"))
}

/// The exit code that shells report for a process that an interrupt ended.
const INTERRUPTED: i32 = 130;
