//! The sharding keys that failures have paused for the rest of one list of `send_in_order`.

use std::{collections::BTreeMap, sync::Arc};

use crate::{message::Message, producer::outcome::error_kind::SendErrorKind, runtime::sync::Mutex};

/// The paused keys of each topic. The list's unfinished messages share it.
#[derive(Default)]
pub(crate) struct ListPauses(Mutex<BTreeMap<Arc<str>, ErrorsByKey>>);

type ErrorsByKey = BTreeMap<Box<str>, SendErrorKind>;

impl ListPauses {
    /// Returns the `KeyPaused` error if the key of `message` is paused.
    pub(super) fn pause_of(&self, message: &Message) -> Option<SendErrorKind> {
        self.0.lock().get(message.topic())?.get(message.sharding_key()?).cloned()
    }

    /// Pauses the key of `message` with the `KeyPaused` error `cause`, unless it is paused already.
    pub(super) fn pause(&self, message: &Message, cause: &SendErrorKind) {
        let mut topics = self.0.lock();
        let keys = topics.entry(Arc::clone(message.shared_topic())).or_default();
        keys.entry(message.sharding_key().unwrap_or_default().into()).or_insert_with(|| cause.clone());
    }
}
