//! When requesters and receivers are woken.

use std::pin::pin;

use futures_util::{FutureExt, future::poll_immediate};
use tokio::time::timeout;

use super::*;

/// A buffer that only counts its messages.
impl Buffered for usize {
    fn size(&self) -> Size {
        Size { messages: *self, bytes: *self }
    }

    fn has_ready(&self) -> bool {
        *self > 0
    }

    fn is_open(&self) -> bool {
        true
    }
}

fn full(messages: usize) -> Window<usize> {
    let window = Window::new(0, Size { messages, bytes: usize::MAX }, Prefetch::Fixed);
    window.update(|buffered| *buffered += messages);
    window
}

fn take(window: &Window<usize>, messages: usize) {
    (0..messages).for_each(|_| take_at(window, Instant::now()));
}

fn take_at(window: &Window<usize>, now: Instant) {
    window.take(now, |buffered, _| Some(std::mem::replace(buffered, *buffered - 1)));
}

#[tokio::test(start_paused = true)]
async fn receivers_that_are_ready_to_run_enlarge_a_request() {
    for more in [0, 16] {
        let window = full(32);
        take(&window, 16);
        let (credit, ()) =
            tokio::join!(biased; window.reserve(32, Expected::Nothing), async { take(&window, more) });
        assert_eq!(credit.messages, 16 + more);
    }
}

#[tokio::test(start_paused = true)]
async fn a_further_receiver_is_woken_when_the_last_one_has_run_or_is_late() {
    let window = full(32);
    window.wait(window.arrived()).await;
    let [mut first, mut second, mut third] =
        [pin!(window.arrived()), pin!(window.arrived()), pin!(window.arrived())];
    for receiver in [&mut first, &mut second, &mut third] {
        receiver.as_mut().enable();
    }
    take(&window, 10);
    assert_eq!((first.now_or_never(), poll_immediate(&mut second).await), (Some(()), None));
    take_at(&window, Instant::now() + WAKE_INTERVAL);
    assert_eq!((second.now_or_never(), poll_immediate(&mut third).await), (Some(()), None));
    take_at(&window, Instant::now() + 2 * WAKE_INTERVAL);
    assert!(third.now_or_never().is_some());
    window.arrived.notify_one();
    for _ in 0..3 {
        assert!(window.wait(window.arrived()).now_or_never().is_some());
        take(&window, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn half_a_request_is_made_only_if_few_responses_are_on_their_way() {
    let window = full(1_024);
    let mut in_flight = Vec::new();
    take(&window, MANY_REQUESTS * 32 + 16);
    for _ in 0..MANY_REQUESTS {
        in_flight.push(window.reserve(32, Expected::Backlog(0)).await);
    }
    let mut next = pin!(window.reserve(32, Expected::Backlog(0)));
    assert!(timeout(Duration::from_secs(1), &mut next).await.is_err());
    window.update(|buffered| *buffered += 32);
    in_flight.pop();
    assert_eq!(timeout(Duration::from_secs(1), next).await.unwrap().messages, 16);
}
