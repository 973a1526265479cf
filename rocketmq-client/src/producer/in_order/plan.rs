//! Plans the submission of a list, which is sequential: while one message waits, all later ones wait too.
//!
//! A queue accepts only two batches at a time. In a list that is sorted by key, one key would therefore keep
//! the other queues idle. So the keys of a topic take turns, with one batch in each round. A turn is that
//! long because a FIFO topic behind a proxy needs a request for each key in a batch.

use std::collections::HashMap;

use tokio::task::coop::consume_budget;

use crate::{
    message::Message,
    producer::{batch::sending::may_share, state::ProducerState},
    protocol::produce::batch,
};

/// How a list is submitted. Its messages are identified by their indexes.
pub(super) struct Plan {
    /// All indexes, in the order of submission. The messages of each key keep their order.
    pub(super) order: Vec<usize>,
    /// The index of each topic's first message, ascending. `order` has these in the same sequence.
    pub(super) first_of_topics: Vec<usize>,
}

/// The messages with sharding keys of one topic.
#[derive(Default)]
struct Topic<'m> {
    keys: HashMap<&'m str, Turn>,
    /// The round and the index of each message, in the order of the list.
    messages: Vec<(usize, usize)>,
}

/// The last batch of a key.
#[derive(Default)]
struct Turn {
    round: usize,
    messages: usize,
    bytes: usize,
}

impl Plan {
    pub(super) async fn new(producer: &ProducerState, messages: &[Message]) -> Self {
        let mut topics = HashMap::<_, Topic<'_>>::new();
        let mut first_of_topics = Vec::new();
        let max_bytes = producer.batcher.max_bytes();
        let max_messages = producer.batcher.limits.max_messages;
        for (index, message) in messages.iter().enumerate() {
            consume_budget().await;
            let topic = topics.entry(message.topic()).or_insert_with(|| {
                first_of_topics.push(index);
                Topic::default()
            });
            // The hook may give different keys the same one, so only the order of the list is safe.
            if producer.before_send.is_some() {
                continue;
            }
            let Some(key) = message.sharding_key() else { continue };
            let bytes = batch::size_bound(message);
            let turn = topic.keys.entry(key).or_default();
            let fits = turn.messages < max_messages && turn.bytes + bytes <= max_bytes;
            if turn.messages > 0 && !(fits && may_share(producer, message)) {
                *turn = Turn { round: turn.round + 1, ..Turn::default() };
            }
            turn.messages += 1;
            turn.bytes += bytes;
            topic.messages.push((turn.round, index));
        }
        // A topic's keys only swap places with each other. If their later rounds moved to the end of the
        // list, they would no longer be sent at the same time as the other messages.
        let mut order = Vec::from_iter(0..messages.len());
        for first in &first_of_topics {
            let listed = &topics[messages[*first].topic()].messages;
            let mut by_round = listed.clone();
            by_round.sort_unstable();
            for ((_, place), (_, index)) in listed.iter().zip(by_round) {
                order[*place] = index;
            }
        }
        Self { order, first_of_topics }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AutoBatch, Client, Delay};

    /// A message for each letter, which is its key. A capital stands for a delayed message of the same key.
    fn messages(keys: &str) -> Vec<Message> {
        let message = |key: char| {
            let message = Message::new("orders", "body").with_sharding_key(key.to_lowercase().to_string());
            let message = message.expect("a valid key");
            if key.is_uppercase() { message.with_delay(Delay::Level(1)) } else { message }
        };
        keys.chars().map(message).collect()
    }

    /// The `keys` of [`messages`] in the order of submission.
    async fn planned(limits: AutoBatch, keys: &str) -> String {
        let client = Client::builder().namesrv("127.0.0.1:9876").build().expect("valid settings");
        let producer = client.producer("shop").auto_batch(limits).build().expect("valid settings");
        let plan = Plan::new(&producer.0, &messages(keys)).await;
        plan.order.iter().map(|index| &keys[*index..=*index]).collect()
    }

    #[tokio::test]
    async fn a_turn_lasts_for_one_full_batch() {
        let (default, size) = (AutoBatch::default(), batch::size_bound(&messages("a")[0]));
        for limits in [default.with_max_messages(3), default.with_max_bytes(3 * size)] {
            assert_eq!(planned(limits, "aaaaaaabbbbb").await, "aaabbbaaabba", "{limits:?}");
        }
    }

    #[tokio::test]
    async fn a_message_that_cannot_share_a_batch_waits_for_a_round_only_behind_its_own_key() {
        assert_eq!(planned(AutoBatch::default(), "aAb").await, "abA");
        assert_eq!(planned(AutoBatch::default(), "Ab").await, "Ab");
    }
}
