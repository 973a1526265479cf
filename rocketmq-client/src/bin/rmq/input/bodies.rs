//! The bodies to be sent: one body repeated, or the lines of a file.

use std::{
    fs::{self, Metadata},
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use tokio::{
    sync::{Mutex, mpsc},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    lines::{self, InputLine, LineFormat, MAX_BODY_BYTES, NumberedLine},
    pacer::Pacer,
    values,
};
use crate::{error::CommandError, output::stderr};

#[derive(Debug, Args)]
#[group(multiple = false)]
pub(crate) struct ContentArgs {
    /// Sends bodies of this many bytes, such as 100 or 4k, at most 4 MiB [default: 1024]
    #[arg(long, value_name = "BYTES", value_parser = body_size)]
    pub(crate) size: Option<u32>,

    /// Sends this text
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) body: Option<String>,

    /// Sends each line of a file as one message; `-` is standard input
    ///
    /// Line endings (LF or CRLF), empty lines and a byte order mark are stripped, and UTF-16 with a byte
    /// order mark is converted to UTF-8; --raw turns this off. Other input need not be valid UTF-8.
    ///
    /// A line of JSON longer than 25 MiB counts as a failed message, and so does a body longer than 4 MiB
    /// that is not from a backup. A line longer than 64 MiB stops the run, and so does a line of JSON with
    /// more than 8,192 properties or 32,768 values.
    #[arg(long, value_name = "PATH")]
    pub(crate) file: Option<PathBuf>,
}

fn body_size(text: &str) -> Result<u32, &'static str> {
    match values::bytes(text)? {
        size @ 1..=MAX_BODY_BYTES => Ok(size as u32),
        _ => Err("the body size must be between 1 byte and 4 MiB"),
    }
}

/// The bodies for all workers, numbered by their position.
#[derive(Debug)]
pub(crate) struct Input {
    source: InputSource,
    /// The number of bodies taken. No other memory depends on its order, hence `Relaxed`.
    taken: AtomicU64,
    ended: CancellationToken,
    kind: InputKind,
    /// Cancelled by [`drain`](Self::drain).
    draining: CancellationToken,
    /// Whether a worker has seen the end of the file. `Relaxed`: a stale value only starts a needless drain,
    /// and [`drained`](Self::drained) reads it with `taken` after the workers have ended.
    is_exhausted: AtomicBool,
    pacer: Option<Mutex<Pacer>>,
}

#[derive(Debug)]
enum InputSource {
    Repeat { body: Bytes, count: u64 },
    Lines(Mutex<mpsc::Receiver<NumberedLine>>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InputKind {
    /// A regular file or a repeated body, which another run can read again.
    Stored,
    Pipe,
    Terminal,
}

impl InputKind {
    fn of(path: &Path) -> Self {
        let is_stdin = path.as_os_str() == "-";
        match if is_stdin { stdin_metadata() } else { fs::metadata(path) } {
            Ok(metadata) if metadata.is_file() => Self::Stored,
            _ if is_stdin && io::stdin().is_terminal() => Self::Terminal,
            _ => Self::Pipe,
        }
    }
}

/// Where a body is in the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The number of bodies before it.
    pub(crate) seq: u64,
    /// The number of its line, from 1. Some lines have no body.
    pub(crate) line: u64,
}

/// The counts of an input that was ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InputEnd {
    pub(crate) taken: u64,
    /// The number of bodies that were not taken, if it is known.
    pub(crate) left: Option<u64>,
}

impl Input {
    /// The input that the arguments describe. A file that cannot be opened is an error here, before any send.
    pub(crate) fn open(
        content: ContentArgs,
        format: LineFormat,
        count: Option<u64>,
    ) -> Result<Self, CommandError> {
        if let Some(path) = content.file {
            let draining = CancellationToken::new();
            let source = InputSource::Lines(Mutex::new(lines::read(&path, format, draining.clone())?));
            return Ok(Self { kind: InputKind::of(&path), draining, ..Self::new(source) });
        }
        if content.body.is_none() && content.size.is_none() && is_stdin_redirected() {
            stderr::print(&format!(
                "warning: standard input is not read, and each body is {DEFAULT_SIZE} filler bytes; add `--file -` to send its lines"
            ));
        }
        let body = match content.body {
            Some(text) => Bytes::from(text),
            None => pattern(content.size.unwrap_or(DEFAULT_SIZE)),
        };
        Ok(Self::new(InputSource::Repeat { body, count: count.unwrap_or(1) }))
    }

    fn new(source: InputSource) -> Self {
        Self {
            source,
            taken: AtomicU64::new(0),
            ended: CancellationToken::new(),
            kind: InputKind::Stored,
            draining: CancellationToken::new(),
            is_exhausted: AtomicBool::new(false),
            pacer: None,
        }
    }

    /// Returns at most one body per `period`.
    pub(crate) fn paced(self, period: Option<Duration>) -> Self {
        Self { pacer: period.map(Pacer::new).map(Mutex::new), ..self }
    }

    /// The next body and its position; none at the end. An error is the last item.
    ///
    /// A body counts as taken only when it is returned. Cancelling drops a line that waits for the rate
    /// limit.
    pub(crate) async fn next(&self) -> Option<io::Result<(Position, InputLine)>> {
        match &self.source {
            InputSource::Repeat { body, count } => {
                // Held until the body is taken, so that no worker waits for a turn after the last body.
                let mut turn;
                if let Some(pacer) = &self.pacer {
                    turn = pacer.lock().await;
                    if self.taken.load(Relaxed) < *count {
                        self.ended.run_until_cancelled(turn.wait()).await?;
                    }
                }
                let next = |taken| (taken < *count).then(|| taken + 1);
                let seq = self.taken.try_update(Relaxed, Relaxed, next).ok()?;
                Some(Ok((Position { seq, line: seq + 1 }, InputLine::Whole(body.clone()))))
            }
            InputSource::Lines(lines) => {
                let next =
                    async {
                        let mut lines = lines.lock().await;
                        let line = self.receive(&mut lines).await?;
                        if let (Ok(_), Some(pacer)) = (&line, &self.pacer) {
                            pacer.lock().await.wait().await;
                        }
                        Some(line.map(|(line, body)| {
                            (Position { seq: self.taken.fetch_add(1, Relaxed), line }, body)
                        }))
                    };
                self.ended.run_until_cancelled(next).await.flatten()
            }
        }
    }

    async fn receive(&self, lines: &mut mpsc::Receiver<NumberedLine>) -> Option<NumberedLine> {
        let is_dry = async {
            self.draining.cancelled().await;
            sleep(DRAIN_SILENCE).await;
        };
        tokio::select! {
            biased;
            line = lines.recv() => {
                self.is_exhausted.store(line.is_none(), Relaxed);
                line
            }
            () = is_dry => {
                self.ended.cancel();
                None
            }
        }
    }

    /// If the input is a pipe that is not read to its end, lets it end once it runs dry, or after
    /// [`MAX_DRAIN`]. Its writer has handed those lines over, and may not have them any more.
    pub(crate) fn drain(&self) -> bool {
        let is_needed = self.kind == InputKind::Pipe && !self.is_exhausted.load(Relaxed);
        if is_needed {
            self.draining.cancel();
            let ended = self.ended.clone();
            tokio::spawn(async move {
                sleep(MAX_DRAIN).await;
                ended.cancel();
            });
        }
        is_needed
    }

    /// The counts after a [`drain`](Self::drain) has ended.
    pub(crate) fn drained(&self) -> InputEnd {
        InputEnd { taken: self.taken.load(Relaxed), left: self.is_exhausted.load(Relaxed).then_some(0) }
    }

    /// Whether [`next`](Self::next) may have to wait for another process, or for the user.
    pub(crate) fn can_stall(&self) -> bool {
        self.kind != InputKind::Stored
    }

    pub(crate) const fn is_paced(&self) -> bool {
        self.pacer.is_some()
    }

    /// Ends the input: [`next`](Self::next) returns no further body.
    pub(crate) fn end(&self) -> InputEnd {
        match &self.source {
            InputSource::Repeat { count, .. } => {
                self.ended.cancel();
                let taken = self.taken.swap(*count, Relaxed);
                InputEnd { taken, left: Some(count - taken) }
            }
            InputSource::Lines(lines) => {
                // If the lock is held, a worker waits for a line or holds one. The cancellation releases the
                // lock.
                let complete = lines.try_lock().is_ok_and(|lines| lines.is_closed() && lines.is_empty());
                self.ended.cancel();
                InputEnd { taken: self.taken.load(Relaxed), left: complete.then_some(0) }
            }
        }
    }

    /// The number of bodies, if it is known.
    pub(crate) const fn len(&self) -> Option<u64> {
        match self.source {
            InputSource::Repeat { count, .. } => Some(count),
            InputSource::Lines(_) => None,
        }
    }
}

/// Whether standard input is a pipe or a file, unlike a terminal or `/dev/null`.
#[cfg(unix)]
fn is_stdin_redirected() -> bool {
    use std::os::unix::fs::FileTypeExt as _;
    stdin_metadata().is_ok_and(|metadata| !metadata.file_type().is_char_device())
}

#[cfg(not(unix))]
fn is_stdin_redirected() -> bool {
    !io::stdin().is_terminal()
}

#[cfg(unix)]
fn stdin_metadata() -> io::Result<Metadata> {
    use std::os::fd::AsFd as _;
    fs::File::from(io::stdin().as_fd().try_clone_to_owned()?).metadata()
}

#[cfg(not(unix))]
fn stdin_metadata() -> io::Result<Metadata> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A body of `size` bytes: the alphabet, repeated.
fn pattern(size: u32) -> Bytes {
    (b'a'..=b'z').cycle().take(size as usize).collect()
}

/// A typical length of a body.
const DEFAULT_SIZE: u32 = 1_024;
/// How long a pipe is still read after an interrupt, in all and without a line.
const MAX_DRAIN: Duration = Duration::from_secs(5);
const DRAIN_SILENCE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn a_repeated_body_is_returned_as_often_as_requested() {
        let input = Input::new(InputSource::Repeat { body: pattern(30), count: 2 });
        for position in 0..2 {
            let next = input.next().await.unwrap().unwrap();
            assert_matches!(
                next,
                (at, InputLine::Whole(body)) if at.seq == position && body.ends_with(b"zabcd")
            );
        }
        assert!(input.next().await.is_none());
        assert!(input.next().await.is_none());
        assert_eq!((input.end().taken, input.end().left), (2, Some(0)));
    }

    #[tokio::test]
    async fn an_ended_input_has_the_number_of_bodies_taken_and_left() {
        let input = Input::new(InputSource::Repeat { body: pattern(1), count: 5 });
        input.next().await.unwrap().unwrap();
        let InputEnd { taken, left } = input.end();
        assert_eq!((taken, left), (1, Some(4)));
        assert!(input.next().await.is_none());

        let (sender, lines) = mpsc::channel(2);
        for _ in 0..2 {
            sender.send(Ok((1, InputLine::Whole(pattern(1))))).await.unwrap();
        }
        let input = Input::new(InputSource::Lines(Mutex::new(lines)));
        assert_eq!(input.next().await.unwrap().unwrap().0.seq, 0);
        assert_eq!(input.end().left, None);
        assert!(input.next().await.is_none(), "a line is left, but the input has ended");
        drop(sender);
        assert_eq!(input.end().left, None);
    }
}
