//! When requesters and receivers are woken.

use std::pin::pin;

use futures_util::{FutureExt, future::poll_immediate};
use tokio::time::timeout;

use super::*;

impl Buffered for () {
    fn body_len(&self) -> usize {
        1
    }
}

fn full(messages: usize) -> Window<()> {
    let window = Window::new(WindowLimits { messages, bytes: usize::MAX });
    window.push(vec![(); messages]);
    window
}

fn take(window: &Window<()>, messages: usize) {
    (0..messages).for_each(|_| window.pop(Instant::now()).expect("a message"));
}

#[tokio::test(start_paused = true)]
async fn receivers_that_are_ready_to_run_enlarge_a_request() {
    for more in [0, 16] {
        let window = full(32);
        take(&window, 16);
        let (room, ()) = tokio::join!(biased; window.reserve(32), async { take(&window, more) });
        assert_eq!(room.messages, 16 + more);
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
    window.pop(Instant::now() + WAKE_INTERVAL);
    assert_eq!((second.now_or_never(), poll_immediate(&mut third).await), (Some(()), None));
    window.pop(Instant::now() + 2 * WAKE_INTERVAL);
    assert!(third.now_or_never().is_some());
    window.wake();
    for _ in 0..3 {
        assert!(window.wait(window.arrived()).now_or_never().is_some());
        take(&window, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn half_a_request_is_made_only_if_few_responses_are_on_their_way() {
    let (window, mut in_flight) = (full(1_024), Vec::new());
    take(&window, MANY_REQUESTS * 32 + 16);
    for _ in 0..MANY_REQUESTS {
        in_flight.push(window.reserve_briefly(32).await);
    }
    let mut next = pin!(window.reserve_briefly(32));
    assert!(timeout(Duration::from_secs(1), &mut next).await.is_err());
    window.push(vec![(); 32]);
    in_flight.pop();
    assert_eq!(timeout(Duration::from_secs(1), next).await.unwrap().messages, 16);
}
