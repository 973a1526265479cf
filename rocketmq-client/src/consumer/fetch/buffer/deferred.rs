//! The keys of a queue whose messages were dropped from the buffer, and are pulled again later.

use std::collections::HashMap;

/// A key that is stuck would fill the buffer with its later messages, and so stop all other keys. Those
/// messages are dropped instead. Once the key is free, the queue goes back to the first one, and passes over
/// the messages of other keys until it is where it was.
#[derive(Debug, Default)]
pub(super) struct DeferredKeys {
    keys: HashMap<u64, DeferredKey>,
    /// How far the queue had been pulled when it last went back, or dropped a message.
    pulled_to: i64,
}

#[derive(Debug)]
struct DeferredKey {
    /// Its messages from this offset on are still to be pulled.
    from: i64,
    is_resumed: bool,
}

impl DeferredKeys {
    /// The lowest offset that a dropped message can have.
    pub(super) fn first(&self) -> Option<i64> {
        self.keys.values().map(|key| key.from).min()
    }

    /// Whether a message from `offset` on may have been dropped.
    pub(super) const fn has_touched(&self, offset: i64) -> bool {
        offset < self.pulled_to
    }

    /// Drops the messages of `key` from the offset `from` on. Returns where the pulls continue, which are at
    /// `next`.
    pub(super) fn defer(&mut self, key: u64, from: i64, next: i64) -> i64 {
        self.keys.insert(key, DeferredKey { from, is_resumed: false });
        self.pulled_to = self.pulled_to.max(next);
        if self.keys.values().any(|key| key.is_resumed) { next } else { self.pulled_to }
    }

    /// Takes the messages of `key` again. Returns the offset that the pulls have to go back to, if the key
    /// was deferred.
    pub(super) fn resume(&mut self, key: u64) -> Option<i64> {
        let key = self.keys.get_mut(&key).filter(|key| !key.is_resumed)?;
        key.is_resumed = true;
        Some(key.from)
    }

    /// Records that the messages of all keys from `offset` on were dropped, so that a later pull accepts them
    /// again.
    pub(super) fn truncate(&mut self, offset: i64) {
        self.pulled_to = self.pulled_to.min(offset);
        self.keys.retain(|_, key| key.from < offset);
    }

    /// Whether an entry that was pulled belongs in the buffer.
    pub(super) fn accepts(&self, key: Option<u64>, offset: i64) -> bool {
        if self.keys.is_empty() {
            return true;
        }
        match key.and_then(|key| self.keys.get(&key)) {
            Some(key) => key.is_resumed && offset >= key.from,
            // This key was not deferred, so its messages below `pulled_to` were accepted on the first pass.
            None => offset >= self.pulled_to,
        }
    }

    /// Records that the pulls have reached the offset `next`.
    pub(super) fn pulled(&mut self, next: i64) {
        if !self.keys.is_empty() {
            let has_caught_up = next >= self.pulled_to;
            self.pulled_to = self.pulled_to.max(next);
            self.keys.retain(|_, key| !(key.is_resumed && has_caught_up));
            self.keys.values_mut().filter(|key| key.is_resumed).for_each(|key| key.from = key.from.max(next));
        }
    }
}
