//! Pulls whose responses Apache's proxy has dropped.
//!
//! The proxy drops a response, without a sign, while 64 KiB of others wait on its connection (apache/rocketmq#8159). A late response may
//! also be on its way, so time alone proves nothing. The evidence is a *probe*: a later request for the end of the queue, which takes the same
//! way and has a short response. If that arrives first, the pull is made again beside the first one.
//!
//! | the pull | gets a probe |
//! |---|---|
//! | asks for stored messages | when its response is overdue: [`DroppedResponses::repeat`] |
//! | is held by the broker | after a backlog or a drop on its connection: [`DroppedResponses::check_held`] |

use std::{future::ready, time::Duration};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{
    error::operation::OperationError,
    protocol::consume::pull::{PullResult, PullStatus},
    runtime::{futures::BoxFuture, sync::Mutex},
};

/// What the pulls of a client have seen of the proxy. All its consumers share the connection, and so its drops.
#[derive(Debug, Default)]
pub(crate) struct DroppedResponses {
    /// That of the last pull that was not held.
    round_trip: Mutex<Duration>,
    /// When a repeated pull was last answered before the first one.
    last_drop: Mutex<Option<Instant>>,
    /// Changes whenever the response to a held pull may have been dropped.
    signs: watch::Sender<()>,
}

/// Sends one probe, and returns the end of the queue.
pub(crate) type Probe<'p, 'a> = &'p (dyn Fn() -> BoxFuture<'a, Result<Option<i64>, OperationError>> + Sync);

impl DroppedResponses {
    /// Whether further pulls in flight would mostly cause further drops.
    pub(crate) fn are_recent(&self) -> bool {
        self.last_drop.lock().is_some_and(|at| at.elapsed() < RECENT)
    }

    /// Records the result of any pull. A backlog with one pull at a time loses no response itself, but can cost the others theirs.
    pub(crate) fn record(&self, result: &PullResult) {
        if let Ok((PullStatus::Found(_), response)) = result
            && (response.next_offset < response.max_offset || self.are_recent())
        {
            self.signs.send_replace(());
        }
    }

    /// Makes a pull that is not held, and again each time that a probe overtakes it. Calls `on_drop` if a repeat is answered first.
    pub(crate) async fn repeat<F: Future<Output = PullResult>>(
        &self,
        send: impl Fn() -> F,
        probe: Probe<'_, '_>,
        on_drop: impl FnOnce(),
    ) -> PullResult {
        let overtaken = || async {
            while self.ask_end(probe).await.is_err() {
                sleep(CHECK_DELAY).await
            }
        };
        let (result, is_repeat, sent) = first_response(self.patience(), send, overtaken).await;
        let response = result?;
        *self.round_trip.lock() = sent.elapsed();
        if is_repeat {
            *self.last_drop.lock() = Some(Instant::now());
            self.signs.send_replace(());
            on_drop();
        }
        Ok(response)
    }

    /// Runs beside a pull that is held at `offset`, and ends with what its response should have had. `send` makes the same pull without
    /// being held.
    pub(crate) async fn check_held<F: Future<Output = PullResult>>(
        &self,
        offset: i64,
        send: impl Fn() -> F,
        probe: Probe<'_, '_>,
    ) -> PullResult {
        let mut signs = self.signs.subscribe();
        loop {
            signs.changed().await.expect("the sender is borrowed");
            for _ in 0..DELAYS_WITHOUT_DROPS {
                sleep(spread(CHECK_DELAY)).await;
                if self.are_recent() {
                    break;
                }
            }
            signs.mark_unchanged();
            if self.is_missing(offset, probe).await {
                match send().await? {
                    // The broker has had no reason to end the held pull.
                    (PullStatus::NotFound, _) => {}
                    response => return Ok(response),
                }
            }
        }
    }

    /// Whether a pull that is held at `offset` should have been answered by now.
    async fn is_missing(&self, offset: i64, probe: Probe<'_, '_>) -> bool {
        match self.ask_end(probe).await {
            Ok(Some(end)) if end <= offset => false,
            Ok(Some(_)) => {
                // The message may have been stored a moment ago.
                sleep(self.patience()).await;
                self.ask_end(probe).await.is_ok()
            }
            // Only a pull can tell, which is worth it at a proxy that is known to drop responses.
            Ok(None) | Err(_) => self.last_drop.lock().is_some(),
        }
    }

    /// Sends probes until one has ended, since their responses can be dropped as well. `None` if the server has refused it.
    async fn ask_end(&self, probe: Probe<'_, '_>) -> Result<Option<i64>, OperationError> {
        match first_response(self.patience(), probe, || ready(())).await.0 {
            Err(OperationError::Answer { .. } | OperationError::Unreadable { .. }) => Ok(None),
            end => end,
        }
    }

    /// How long a broker gets for a response before a later one counts as evidence.
    fn patience(&self) -> Duration {
        let least = if self.last_drop.lock().is_some() { MIN_PATIENCE } else { CHECK_DELAY };
        // The round trip includes the wait on a full link, for which the probe allows by itself.
        (2 * *self.round_trip.lock()).clamp(least, 2 * CHECK_DELAY)
    }
}

/// Calls `send` until one of its requests has ended. Each repeat waits for a growing time, and then for `may_repeat`.
///
/// Returns the result, whether it is that of a repeat, and when its request was made.
async fn first_response<F: Future, W: Future<Output = ()>>(
    mut patience: Duration,
    send: impl Fn() -> F,
    may_repeat: impl Fn() -> W,
) -> (F::Output, bool, Instant) {
    let mut requests = FuturesUnordered::new();
    loop {
        let (is_repeat, sent) = (!requests.is_empty(), Instant::now());
        requests.push(send().map(move |result| (result, is_repeat, sent)));
        let next_repeat = async {
            sleep(spread(patience)).await;
            may_repeat().await;
        };
        tokio::select! {
            biased;
            Some(first) = requests.next() => return first,
            () = next_repeat => patience += patience / 2,
        }
    }
}

/// One to two times `time`. Pulls that were dropped together would otherwise meet again.
fn spread(time: Duration) -> Duration {
    time.mul_f64(1.0 + fastrand::f64())
}

pub(crate) const REMEDY: &str = "start the proxy with -Dcom.rocketmq.remoting.write.buffer.high.water.mark=67108864 and \
                      -Dcom.rocketmq.remoting.write.buffer.low.water.mark=33554432";
/// The shortest time after which a response is overdue, at a proxy that has dropped one.
const MIN_PATIENCE: Duration = Duration::from_millis(100);
/// The same at any other proxy. It also limits the probes of a quiet queue to about one a second.
const CHECK_DELAY: Duration = Duration::from_millis(600);
/// How many times rarer those probes are while no drop is seen.
const DELAYS_WITHOUT_DROPS: usize = 4;
const RECENT: Duration = Duration::from_secs(10);
