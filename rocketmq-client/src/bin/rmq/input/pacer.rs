//! The rate limit.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Spaces events evenly, without a burst to catch up after a stall.
#[derive(Debug)]
pub(super) struct Pacer {
    period: Duration,
    next: Option<Instant>,
}

impl Pacer {
    pub(super) const fn new(period: Duration) -> Self {
        Self { period, next: None }
    }

    /// Waits until the next event is due. Cancel safe.
    pub(super) async fn wait(&mut self) {
        let now = Instant::now();
        let due = self.next.filter(|next| now <= *next + MAX_LAG).unwrap_or(now);
        if due > now {
            sleep_until(due).await;
        }
        self.next = Some(due + self.period);
    }
}

/// The largest delay that the pacer catches up on. Timers are coarser than the period of a high rate: about
/// 16 ms on Windows.
const MAX_LAG: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn low_and_high_rates_are_kept_also_after_a_stall() {
        for rate in [2, 20_000] {
            let mut pacer = Pacer::new(Duration::from_secs(1) / rate);
            for _ in 0..2 {
                let began = Instant::now();
                for _ in 0..=rate {
                    pacer.wait().await;
                }
                assert_eq!(began.elapsed().as_millis(), 1_000, "{rate}");
                tokio::time::sleep(Duration::from_secs(5)).await;
            }
        }
    }
}
