//! The order in which a puller and the receivers of its messages run.

use std::time::Duration;

use tokio::{task::yield_now, time::Instant};

/// Lets quick receivers take the messages of a response before the next pull is sent.
///
/// A task that wakes both a receiver and the writer of a connection makes the runtime wake another thread, which costs more than the
/// messages do. Slow receivers do need that thread, so that the next pull is in flight while they work.
#[derive(Debug, Default)]
pub(super) struct ReceiversFirst {
    /// The number of pulls that go first, because the receivers were slow.
    exempt: u32,
}

impl ReceiversFirst {
    pub(super) async fn wait(&mut self) {
        if self.exempt > 0 {
            self.exempt -= 1;
            return;
        }
        let began = Instant::now();
        yield_now().await;
        // On average, a pull is delayed by less than the limit.
        let excess = began.elapsed().as_micros() / MEAN_DELAY.as_micros();
        self.exempt = u32::try_from(excess).unwrap_or(u32::MAX).min(MAX_EXEMPT);
    }
}

/// Less than a round trip to a broker.
const MEAN_DELAY: Duration = Duration::from_micros(100);
const MAX_EXEMPT: u32 = 64;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pulls_go_first_for_a_while_after_slow_receivers() {
        let mut order = ReceiversFirst::default();
        for (delay, exempt) in [(Duration::ZERO, 0), (10 * MEAN_DELAY, 10), (Duration::from_secs(9), 64)] {
            tokio::join!(biased; order.wait(), advance(delay));
            assert_eq!((0..100).map_while(|_| order.wait().now_or_never()).count(), exempt);
        }
    }
}
