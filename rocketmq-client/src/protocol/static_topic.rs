//! Static topics: a fixed number of queues, each of which can move between brokers (since 5.0).
//!
//! After a move, the old broker responds with `NOT_LEADER_FOR_QUEUE`, and the client refreshes the route.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::json::null_as_default;

/// The queues of a static topic at one broker (`TopicQueueMappingInfo`). Other members are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct QueueMapping {
    /// The number of queues of the topic over all brokers.
    pub(crate) total_queues: i64,
    /// Increases with each move of a queue.
    pub(crate) epoch: i64,
    /// Maps the logical ids of this broker's queues to their physical ids. Requests use the logical id.
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) curr_id_map: BTreeMap<i64, i64>,
}

/// The mappings of a static topic by the name of the broker. Empty for other topics.
pub(crate) type QueueMappings = BTreeMap<String, QueueMapping>;

/// The queues of a static topic, each with the broker that currently owns it.
pub(crate) fn static_queues(mappings: &QueueMappings) -> BTreeMap<u32, &str> {
    let ids = mappings.values().flat_map(|mapping| mapping.curr_id_map.keys());
    ids.filter_map(|id| u32::try_from(*id).ok())
        .filter_map(|id| Some((id, static_owner(mappings, id)?)))
        .collect()
}

/// The broker that owns the queue with this `id`. While a queue moves, two brokers may claim it. Then the
/// later epoch wins.
pub(crate) fn static_owner(mappings: &QueueMappings, id: u32) -> Option<&str> {
    let claims = mappings.iter().filter(|(_, mapping)| mapping.curr_id_map.contains_key(&id.into()));
    claims.min_by_key(|(_, mapping)| Reverse(mapping.epoch)).map(|(broker, _)| broker.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_moves_is_at_the_broker_with_the_later_epoch() {
        let mapping = |epoch, ids: &[i64]| QueueMapping {
            total_queues: 4,
            epoch,
            curr_id_map: ids.iter().map(|id| (*id, 0)).collect(),
        };
        let mappings = QueueMappings::from([
            ("a".into(), mapping(1, &[0, 1, 2])),
            ("b".into(), mapping(2, &[2, 3, -1, i64::MAX])),
            ("c".into(), mapping(1, &[2])),
        ]);
        assert_eq!(static_queues(&mappings), BTreeMap::from_iter([(0, "a"), (1, "a"), (2, "b"), (3, "b")]));
    }
}
