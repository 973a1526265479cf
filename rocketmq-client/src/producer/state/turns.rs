//! Lets one send of a producer at a time wait for a broker in a long outage (`send/breaker.rs`).

use std::sync::{Arc, Weak};

use crate::runtime::sync::Mutex;

/// The turns that sends hold.
#[derive(Default)]
pub(crate) struct Turns(Mutex<Vec<Weak<Arc<str>>>>);

/// The right to wait for the broker with this name. Dropping it passes it on to the next send that asks.
pub(crate) struct Turn(Arc<Arc<str>>);

impl Turns {
    /// Puts the turn for `broker` into `held`, unless another send has it. Returns whether `held` has it now.
    pub(crate) fn take(&self, broker: &Arc<str>, held: &mut Option<Turn>) -> bool {
        if held.as_ref().is_some_and(|turn| *turn.0 == *broker) {
            return true;
        }
        let mut turns = self.0.lock();
        turns.retain(|turn| turn.strong_count() > 0);
        if is_taken(&turns, broker) {
            return false;
        }
        turns.push(Arc::downgrade(&held.insert(Turn(Arc::new(Arc::clone(broker)))).0));
        true
    }

    pub(crate) fn is_free(&self, broker: &str) -> bool {
        !is_taken(&self.0.lock(), broker)
    }
}

fn is_taken(turns: &[Weak<Arc<str>>], broker: &str) -> bool {
    turns.iter().filter_map(Weak::upgrade).any(|name| **name == *broker)
}
