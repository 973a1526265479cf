//! The consumer groups with `consumeEnable=false`.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::embedded::refusal::RequestRefusal;

/// The groups that may not receive messages, each with the index of its broker.
#[derive(Debug, Default)]
pub(crate) struct DisabledGroups(Mutex<BTreeSet<(usize, String)>>);

impl DisabledGroups {
    pub(crate) fn contains(&self, broker: usize, group: &str) -> bool {
        self.lock().iter().any(|(index, name)| *index == broker && name == group)
    }

    pub(crate) fn insert(&self, broker: usize, group: String) -> Result<(), RequestRefusal> {
        let (mut groups, key) = (self.lock(), (broker, group));
        if groups.len() >= MAX_GROUPS && !groups.contains(&key) {
            return Err(RequestRefusal::full(format!(
                "{MAX_GROUPS} groups are disabled, which is the limit"
            )));
        }
        groups.insert(key);
        Ok(())
    }

    pub(crate) fn remove(&self, broker: usize, group: String) {
        self.lock().remove(&(broker, group));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<(usize, String)>> {
        // Each change is one call on the set.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A limit of the embedded broker: it bounds the memory that invented groups can take.
const MAX_GROUPS: usize = 1_000;
