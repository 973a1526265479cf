//! Concurrent dials to the addresses of a peer, of which the first connection wins (Happy Eyeballs, RFC 8305,
//! section 5).

use std::{
    fmt,
    future::poll_fn,
    io,
    net::SocketAddr,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::Instant;

use super::{
    connector::{Connecting, DialProgress},
    dialer::Dialer,
    error::{DialFailure, write_addresses},
    until::until,
};
use crate::{core::deadline::RequestDeadline, io::stream::Stream};

/// The dials to the addresses of one peer. Dropping it aborts those in flight.
pub(super) struct Race<'a> {
    dialer: &'a dyn Dialer,
    /// In the order of the dials.
    dials: Vec<AddressDial<'a>>,
    /// The number of dials started.
    started: usize,
}

struct AddressDial<'a> {
    address: SocketAddr,
    state: DialState<'a>,
}

enum DialState<'a> {
    NotTried,
    InFlight { dial: Connecting<'a>, since: Instant },
    Failed(io::Error),
}

impl<'a> Race<'a> {
    pub(super) fn new(dialer: &'a dyn Dialer, addresses: Vec<SocketAddr>) -> Self {
        let dials = addresses.into_iter().map(|address| AddressDial { address, state: DialState::NotTried });
        Self { dialer, dials: dials.collect(), started: 0 }
    }

    /// Starts the next dial when one has failed or [`ATTEMPT_DELAY`] has passed, while the others continue.
    /// Returns the first connection, or `None` if all dials have failed or the deadline has passed.
    pub(super) async fn run(
        &mut self,
        deadline: RequestDeadline,
        progress: &DialProgress,
    ) -> Option<(SocketAddr, Stream)> {
        loop {
            self.start_next();
            progress.note(self.to_string());
            if !self.dials.iter().any(|dial| matches!(dial.state, DialState::InFlight { .. })) {
                return None;
            }
            let is_last = self.started == self.dials.len();
            let limit = if is_last { deadline } else { deadline.capped(ATTEMPT_DELAY) };
            match until(limit.at(), poll_fn(|cx| self.poll(cx))).await {
                Some(Some(connected)) => return Some(connected),
                None if deadline.is_expired(Instant::now()) => return None,
                // A dial has failed, or it is time to start the next.
                Some(None) | None => {}
            }
        }
    }

    /// The first address that was not dialled.
    pub(super) fn not_tried(&self) -> Option<SocketAddr> {
        self.dials.get(self.started).map(|dial| dial.address)
    }

    /// The error of each address.
    pub(super) fn into_failures(self) -> Vec<DialFailure> {
        let now = Instant::now();
        let failure = |AddressDial { address, state }| {
            let error = match state {
                DialState::NotTried => io::Error::new(io::ErrorKind::TimedOut, "not tried"),
                DialState::InFlight { since, .. } => no_answer(now - since),
                DialState::Failed(error) => error,
            };
            DialFailure { address, error }
        };
        self.dials.into_iter().map(failure).collect()
    }

    fn start_next(&mut self) {
        let Some(next) = self.dials.get_mut(self.started) else { return };
        let now = Instant::now();
        next.state = DialState::InFlight { dial: self.dialer.dial(next.address), since: now };
        self.started += 1;
        if let Some(oldest) = self.started.checked_sub(MAX_DIALS_IN_FLIGHT + 1)
            && let DialState::InFlight { since, .. } = self.dials[oldest].state
        {
            self.dials[oldest].state = DialState::Failed(no_answer(now - since));
        }
    }

    /// Polls the dials in flight. Ready with the first connection, or with `None` if a dial has failed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<(SocketAddr, Stream)>> {
        let mut polled = Poll::Pending;
        for AddressDial { address, state } in &mut self.dials[..self.started] {
            let DialState::InFlight { dial, .. } = state else { continue };
            match dial.as_mut().poll(cx) {
                Poll::Ready(Ok(stream)) => return Poll::Ready(Some((*address, stream))),
                Poll::Ready(Err(error)) => {
                    *state = DialState::Failed(error);
                    polled = Poll::Ready(None);
                }
                Poll::Pending => {}
            }
        }
        polled
    }
}

impl fmt::Display for Race<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_addresses(f, self.dials.iter().map(|dial| (dial.address, dial.state.progress())))
    }
}

impl DialState<'_> {
    fn progress(&self) -> &dyn fmt::Display {
        match self {
            Self::NotTried => &"not tried yet",
            Self::InFlight { .. } => &"no answer yet",
            Self::Failed(error) => error,
        }
    }
}

fn no_answer(waited: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {} ms", waited.as_millis()))
}

/// The delay between two dials ("Connection Attempt Delay").
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The maximum number of concurrent dials. Starting another aborts the oldest, which has run for at least 8 s
/// by then.
const MAX_DIALS_IN_FLIGHT: usize = 32;

#[cfg(test)]
mod tests;
