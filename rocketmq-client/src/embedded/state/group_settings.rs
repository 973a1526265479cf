//! The consumer groups that were created with settings.

use std::collections::BTreeMap;

use crate::{
    embedded::refusal::RequestRefusal,
    protocol::admin::group_config::SubscriptionGroup,
    runtime::sync::{Mutex, MutexGuard},
};

/// The settings by the index of the broker.
#[derive(Debug, Default)]
pub(crate) struct GroupSettings(Mutex<BTreeMap<usize, ByName>>);

type ByName = BTreeMap<String, SubscriptionGroup>;

impl GroupSettings {
    pub(crate) fn is_disabled(&self, broker: usize, group: &str) -> bool {
        self.lock().get(&broker).and_then(|groups| groups.get(group)).is_some_and(|it| !it.consume_enable)
    }

    pub(crate) fn all(&self, broker: usize) -> ByName {
        self.lock().get(&broker).cloned().unwrap_or_default()
    }

    pub(crate) fn insert(&self, broker: usize, group: SubscriptionGroup) -> Result<(), RequestRefusal> {
        let mut table = self.lock();
        let groups = table.entry(broker).or_default();
        if groups.len() >= MAX_GROUPS && !groups.contains_key(&group.group_name) {
            return Err(RequestRefusal::full(format!(
                "{MAX_GROUPS} groups have settings, which is the limit"
            )));
        }
        groups.insert(group.group_name.clone(), group);
        Ok(())
    }

    pub(crate) fn remove(&self, broker: usize, group: &str) {
        self.lock().entry(broker).or_default().remove(group);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, ByName>> {
        // Ignoring poison is safe: every update is a single map operation.
        self.0.lock()
    }
}

/// Bounds the memory that clients can consume with arbitrary group names.
const MAX_GROUPS: usize = 10_000;
