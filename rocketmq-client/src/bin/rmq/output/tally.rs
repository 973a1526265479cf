//! Counts of messages by broker.

use std::{collections::BTreeMap, iter::Sum};

use rocketmq_transport::Excerpt;
use serde::Serialize;

/// The number of messages for each broker's name.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Tally(BTreeMap<String, u64>);

impl Tally {
    /// Counts one message.
    pub(crate) fn add(&mut self, broker: &str) {
        match self.0.get_mut(broker) {
            Some(count) => *count += 1,
            None => _ = self.0.insert(broker.to_owned(), 1),
        }
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// For example, `3 messages: 3 from broker-a, 0 from broker-b` for the preposition `from`.
    pub(crate) fn text(&self, preposition: &str) -> String {
        let part = |(broker, count): (&String, _)| format!("{count} {preposition} {}", Excerpt::name(broker));
        let noun = if self.total() == 1 { "message" } else { "messages" };
        format!("{} {noun}: {}", self.total(), Vec::from_iter(self.0.iter().map(part)).join(", "))
    }
}

/// Lists brokers that have no messages yet.
impl<'a> FromIterator<&'a str> for Tally {
    fn from_iter<I: IntoIterator<Item = &'a str>>(brokers: I) -> Self {
        Self(brokers.into_iter().map(|broker| (broker.to_owned(), 0)).collect())
    }
}

impl<'a> Sum<&'a Self> for Tally {
    fn sum<I: Iterator<Item = &'a Self>>(tallies: I) -> Self {
        let mut sum = Self::default();
        for (broker, count) in tallies.flat_map(|tally| &tally.0) {
            *sum.0.entry(broker.clone()).or_default() += count;
        }
        sum
    }
}
