//! The order in which queues hand out their messages.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use crate::consumer::long_poll::MAX_BATCH;

/// The queues that have a ready message. They are served round-robin, one message each. While messages take
/// only microseconds to process, a queue keeps its turn for a whole response, because those messages are
/// adjacent in memory.
#[derive(Debug)]
pub(super) struct ReadyList<Q> {
    pub(super) waiting: VecDeque<Q>,
    last_served: Option<Instant>,
    /// The number of messages in a row from the same queue.
    served: usize,
}

impl<Q> ReadyList<Q> {
    /// Records that a message was handed out at `now`. `may_continue` decides whether the queue at the back
    /// of the list may keep its turn.
    pub(super) fn served(&mut self, now: Instant, may_continue: impl FnOnce(&Q) -> bool) {
        let is_quick = self.last_served.replace(now).is_some_and(|last| now - last < QUICK);
        self.served += 1;
        if is_quick && self.served < MAX_BATCH && self.waiting.back().is_some_and(may_continue) {
            self.waiting.rotate_right(1);
        } else {
            self.served = 0;
        }
    }
}

impl<Q> Default for ReadyList<Q> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), last_served: None, served: 0 }
    }
}

/// A queue can keep its turn while messages are taken less than this far apart.
const QUICK: Duration = Duration::from_micros(10);

#[cfg(test)]
mod tests {
    use super::*;

    fn order(gap: Duration, may_continue: bool) -> String {
        let mut list = ReadyList { waiting: ['a', 'b'].into(), ..ReadyList::default() };
        let start = Instant::now();
        let serve = |number| {
            let queue = list.waiting[0];
            list.waiting.rotate_left(1);
            list.served(start + gap * number, |_| may_continue);
            queue
        };
        (0..66).map(serve).collect()
    }

    #[test]
    fn a_queue_stays_first_only_for_a_batch_of_quick_messages() {
        assert_eq!(order(QUICK / 2, true), format!("a{}{}b", "b".repeat(32), "a".repeat(32)));
        assert_eq!(order(QUICK, true), "ab".repeat(33));
        assert_eq!(order(QUICK / 2, false), "ab".repeat(33));
    }
}
