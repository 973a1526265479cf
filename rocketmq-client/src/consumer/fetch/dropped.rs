//! Pulls whose responses Apache's proxy has dropped.
//!
//! The proxy drops a response, without a sign, while 64 KiB of others wait on its connection (apache/rocketmq#8159). A pull changes nothing at
//! the broker, so it can be made again while the first one still waits, and the first response counts.
//!
//! | the pull | is made again |
//! |---|---|
//! | asks for stored messages | when its response is overdue: [`repeat`] |
//! | is held by the broker | after a sign that responses may have been dropped: [`check_held`] |

use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    protocol::consume::pull::{PullResult, PullStatus},
    runtime::sync::Mutex,
};

/// What the pulls of one consumer have seen of the proxy.
#[derive(Debug, Default)]
pub(super) struct DroppedResponses {
    /// That of the last pull that was not held.
    round_trip: Mutex<Duration>,
    /// When a repeated pull was last answered before the first one.
    last_drop: Mutex<Option<Instant>>,
    /// Changes with each drop, and with each response that is long enough to cause one.
    signs: watch::Sender<()>,
}

impl DroppedResponses {
    /// Whether further pulls in flight would mostly cause further drops.
    pub(super) fn are_recent(&self) -> bool {
        self.last_drop.lock().is_some_and(|at| at.elapsed() < RECENT)
    }

    pub(super) fn record(&self, result: &PullResult) {
        if matches!(result, Ok((PullStatus::Found(body), _)) if body.len() >= HIGH_WATER_MARK) {
            self.signs.send_replace(());
        }
    }
}

/// Calls `send` at growing intervals until one of its pulls has ended. They must not be held. Calls `on_drop` if a repeat is answered first.
pub(super) async fn repeat<F: Future<Output = PullResult>>(
    dropped: &DroppedResponses,
    send: impl Fn() -> F,
    on_drop: impl FnOnce(),
) -> PullResult {
    let mut patience = MIN_PATIENCE.max(2 * *dropped.round_trip.lock());
    let mut pulls = FuturesUnordered::new();
    loop {
        let (is_repeat, sent) = (!pulls.is_empty(), Instant::now());
        pulls.push(send().map(move |result| (result, is_repeat, sent)));
        if let Ok(Some((result, is_repeat, sent))) = timeout(spread(patience), pulls.next()).await {
            let response = result?;
            *dropped.round_trip.lock() = sent.elapsed();
            if is_repeat {
                *dropped.last_drop.lock() = Some(Instant::now());
                dropped.signs.send_replace(());
                on_drop();
            }
            return Ok(response);
        }
        patience += patience / 2;
    }
}

/// Runs beside a held pull, and ends with what its response should have had. `send` makes the same pull without being held.
pub(super) async fn check_held<F: Future<Output = PullResult>>(
    dropped: &DroppedResponses,
    send: impl Fn() -> F,
) -> PullResult {
    let mut signs = dropped.signs.subscribe();
    loop {
        signs.changed().await.expect("the sender is borrowed");
        sleep(spread(CHECK_DELAY)).await;
        signs.mark_unchanged();
        match send().await? {
            // The broker has had no reason to end the held pull.
            (PullStatus::NotFound, _) => {}
            response => return Ok(response),
        }
    }
}

/// One to two times `time`. Pulls that were dropped together would otherwise meet again.
fn spread(time: Duration) -> Duration {
    time.mul_f64(1.0 + fastrand::f64())
}

pub(super) const REMEDY: &str = "start the proxy with -Dcom.rocketmq.remoting.write.buffer.high.water.mark=67108864 and \
                      -Dcom.rocketmq.remoting.write.buffer.low.water.mark=33554432";
/// The proxy's default.
const HIGH_WATER_MARK: usize = 64 << 10;
/// The shortest time after which a response is overdue.
const MIN_PATIENCE: Duration = Duration::from_millis(100);
/// It limits the checks of a quiet queue beside a backlog to about one a second.
const CHECK_DELAY: Duration = Duration::from_millis(600);
const RECENT: Duration = Duration::from_secs(10);
