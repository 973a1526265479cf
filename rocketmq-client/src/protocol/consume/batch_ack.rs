//! Acking several messages of one broker.

use std::fmt;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rocketmq_transport::{Code, Command, FieldError, Fields, Header};
use serde::{Deserialize, Serialize};

use super::receipt_handle::ReceiptHandle;
use crate::protocol::{
    code,
    json::{JsonBody, null_as_default, number},
    operation::Operation,
};

/// The acks (`BatchAckMessageRequestBody`), sent as a body. The request has no header.
///
/// A success does not prove that each message was acked: brokers skip acks with an illegal queue or offset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BatchAck {
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) acks: Vec<QueueAcks>,
    pub(crate) broker_name: String,
}

/// The acks of messages that one delivery took from one queue (`BatchAck`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueueAcks {
    /// The acked offsets, each relative to `start_offset`.
    #[serde(rename = "b", alias = "bitSet")]
    pub(crate) offsets: BitSet,
    #[serde(rename = "c", alias = "consumerGroup")]
    pub(crate) group: String,
    #[serde(rename = "it", alias = "invisibleTime", deserialize_with = "number")]
    pub(crate) invisible_ms: i64,
    #[serde(rename = "pt", alias = "popTime", deserialize_with = "number")]
    pub(crate) pop_time: i64,
    #[serde(rename = "q", alias = "queueId", deserialize_with = "number")]
    pub(crate) queue_id: u32,
    /// The digit of a [`RetryFlag`](super::receipt_handle::RetryFlag).
    #[serde(rename = "r", alias = "retry")]
    pub(crate) retry: String,
    #[serde(rename = "rq", alias = "reviveQueueId", deserialize_with = "number")]
    pub(crate) revive_queue: i32,
    #[serde(rename = "so", alias = "startOffset", deserialize_with = "number")]
    pub(crate) start_offset: i64,
    /// The topic that the consumer reads, also for a message from a retry topic. A single ack names the retry
    /// topic.
    #[serde(rename = "t", alias = "topic")]
    pub(crate) topic: String,
}

impl BatchAck {
    /// Creates an empty batch for the broker named `broker`. Brokers reject a batch that is still empty.
    pub(crate) fn new(broker: &str) -> Self {
        Self { acks: Vec::new(), broker_name: broker.to_owned() }
    }

    /// Whether a message can be acked with others.
    pub(crate) fn accepts(handle: &ReceiptHandle) -> bool {
        relative_offset(handle).is_some()
    }

    /// Adds the ack of a message that `group` received from `topic`.
    ///
    /// # Errors
    ///
    /// The offset of the handle is too far from its start offset, or before it. Such a message can only be
    /// acked alone.
    pub(crate) fn add(&mut self, group: &str, topic: &str, handle: &ReceiptHandle) -> Result<(), FieldError> {
        let Some(bit) = relative_offset(handle) else {
            let offset = handle.queue_offset.to_string();
            return Err(FieldError::new("offset", Some(&offset), "an offset that the start offset allows"));
        };
        let same_delivery = |acks: &&mut QueueAcks| {
            (acks.queue_id, acks.start_offset, acks.pop_time)
                == (handle.queue_id, handle.start_offset, handle.pop_time)
                && (&*acks.retry, &*acks.group, &*acks.topic) == (handle.retry.as_str(), group, topic)
        };
        if let Some(acks) = self.acks.iter_mut().rfind(same_delivery) {
            acks.offsets.insert(bit);
            return Ok(());
        }
        let mut offsets = BitSet::default();
        offsets.insert(bit);
        self.acks.push(QueueAcks {
            offsets,
            group: group.to_owned(),
            invisible_ms: handle.invisible_ms,
            pop_time: handle.pop_time,
            queue_id: handle.queue_id,
            retry: handle.retry.as_str().to_owned(),
            revive_queue: handle.revive_queue,
            start_offset: handle.start_offset,
            topic: topic.to_owned(),
        });
        Ok(())
    }
}

/// The offset of a message relative to its start offset, if it fits in a [`BitSet`].
fn relative_offset(handle: &ReceiptHandle) -> Option<usize> {
    let relative = handle.queue_offset.checked_sub(handle.start_offset)?;
    usize::try_from(relative).ok().filter(|bit| *bit < MAX_BITS)
}

impl JsonBody for BatchAck {}

impl Header for BatchAck {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for BatchAck {
    const CODE: Code = code::BATCH_ACK_MESSAGE;
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}

/// A set of small numbers, written as Java's `BitSet` in Base64: number `n` is bit `n % 8` of byte `n / 8`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct BitSet(Vec<u8>);

impl BitSet {
    fn insert(&mut self, bit: usize) {
        let byte = bit / 8;
        if byte >= self.0.len() {
            self.0.resize(byte + 1, 0);
        }
        self.0[byte] |= 1 << (bit % 8);
    }

    /// The numbers, in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> {
        let bits = self.0.iter().enumerate();
        bits.flat_map(|(at, byte)| {
            (0..8).filter(move |bit| byte & (1 << bit) != 0).map(move |bit| at * 8 + bit)
        })
    }
}

impl fmt::Debug for BitSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl TryFrom<String> for BitSet {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = BASE64_STANDARD.decode(text).ok().filter(|bytes| bytes.len() <= MAX_BITS / 8);
        bytes.map(Self).ok_or("a bit set is not in Base64, or too long")
    }
}

impl From<BitSet> for String {
    fn from(BitSet(bytes): BitSet) -> Self {
        BASE64_STANDARD.encode(bytes)
    }
}

/// Bounds the memory and time that a forged handle can cost. A broker reads at most 800 messages of a queue
/// per request.
const MAX_BITS: usize = 65_536;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::protocol::consume::receipt_handle::tests::handle;

    #[test]
    fn a_batch_is_written_as_by_java() {
        let mut batch = BatchAck::new("broker-a");
        for offset in [100, 103, 109] {
            let handle = format!("100 1700000000000 60000 3 0 broker-a 2 {offset}");
            batch.add("CG", "TopicA", &handle.parse().unwrap()).unwrap();
        }
        let java = br#"{"acks":[{"b":"CQI=","c":"CG","it":60000,"pt":1700000000000,"q":2,"r":"0","rq":3,"so":100,"t":"TopicA"}],"brokerName":"broker-a"}"#;
        assert_eq!(batch.to_json(), java[..]);
        assert_eq!(BatchAck::parse(java).unwrap(), batch);
        let long_names = br#"{"acks":[{"bitSet":"CQI=","consumerGroup":"CG","invisibleTime":60000,
            "popTime":1700000000000,"queueId":2,"retry":"0","reviveQueueId":3,"startOffset":100,"topic":"TopicA"}],
            "brokerName":"broker-a"}"#;
        assert_eq!(BatchAck::parse(long_names).unwrap(), batch);
        for bad in ["?".to_owned(), "A".repeat(12_000)] {
            assert!(BitSet::try_from(bad).is_err());
        }
    }

    #[test]
    fn a_message_from_a_retry_topic_is_acked_under_its_normal_topic() {
        let mut batch = BatchAck::new("b");
        batch.add("g", "t", &"5 1 1 0 1 b 0 5".parse().unwrap()).unwrap();
        assert_eq!((&*batch.acks[0].topic, &*batch.acks[0].retry), ("t", "1"));
    }

    #[test]
    fn a_handle_that_would_take_much_memory_is_refused() {
        for (start, offset) in [(1, 0), (0, i64::MAX), (i64::MIN, i64::MAX), (0, 65_536)] {
            let handle = format!("{start} 1 1 0 0 b 0 {offset}").parse().unwrap();
            let mut batch = BatchAck::new("b");
            assert!(!BatchAck::accepts(&handle));
            assert!(batch.add("g", "t", &handle).unwrap_err().to_string().contains("offset"));
            assert!(batch.acks.is_empty());
        }
    }

    proptest! {
        #[test]
        fn a_batch_has_the_offsets_that_were_added(
            handle in handle(),
            start_offset in 0..i64::MAX - 100,
            added in prop::collection::vec((0..100_i64, 0..3_i64), 1..50),
        ) {
            let mut batch = BatchAck::new("b");
            for (relative, pop_time) in &added {
                let queue_offset = start_offset + relative;
                let handle = ReceiptHandle { start_offset, queue_offset, pop_time: *pop_time, ..handle.clone() };
                batch.add("g", "t", &handle).unwrap();
            }
            let read = BatchAck::parse(&batch.to_json()).unwrap();
            let offsets: BTreeSet<_> = read.acks.iter()
                .flat_map(|acks| acks.offsets.iter().map(|offset| (offset as i64, acks.pop_time)))
                .collect();
            prop_assert_eq!(offsets, added.into_iter().collect());
            prop_assert!(read.acks.len() <= 3, "one entry per delivery");
            prop_assert_eq!(read, batch);
        }
    }
}
