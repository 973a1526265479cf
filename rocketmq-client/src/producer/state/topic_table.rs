//! State by topic, which does not grow without bound in a producer whose topics come and go.

use std::{collections::BTreeMap, sync::Arc};

/// A map from topic names. Idle topics are evicted whenever it has doubled in size, but only once it has
/// `MIN_TOPICS`.
#[derive(Default)]
pub(super) struct TopicTable<T, const MIN_TOPICS: usize> {
    /// Topics must be inserted with [`add`](Self::add).
    pub(super) by_name: BTreeMap<Arc<str>, T>,
    /// The number of topics that survived the last eviction.
    kept: usize,
}

impl<T: Default, const MIN_TOPICS: usize> TopicTable<T, MIN_TOPICS> {
    /// Adds the topic `name`. If an eviction is due, only the topics for which `is_in_use` holds stay.
    #[cold]
    pub(super) fn add(&mut self, name: &str, is_in_use: impl Fn(&str, &T) -> bool) -> &mut T {
        if self.by_name.len() >= MIN_TOPICS.max(2 * self.kept) {
            self.by_name.retain(|name, topic| is_in_use(name, topic));
            self.kept = self.by_name.len();
        }
        self.by_name.entry(name.into()).or_default()
    }
}
