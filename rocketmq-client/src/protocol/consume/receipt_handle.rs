//! The handle with which a received message is acked.

use std::{borrow::Cow, fmt, str::FromStr, sync::Arc};

use rocketmq_transport::FieldError;

use crate::message::queue::RETRY_PREFIX;

/// Identifies one delivery of a message to a consumer group. Its string form is used in requests and in the
/// `POP_CK` property (`ExtraInfoUtil`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReceiptHandle {
    /// The offset from which the broker read the queue for this delivery.
    pub(crate) start_offset: i64,
    /// The time of the delivery by the broker's clock, in milliseconds since the Unix epoch.
    pub(crate) pop_time: i64,
    /// How long the message is hidden from other consumers, in milliseconds from `pop_time` on.
    pub(crate) invisible_ms: i64,
    /// The queue in which the broker records the delivery. It is [`ORDERED`] for ordered deliveries.
    pub(crate) revive_queue: i32,
    pub(crate) retry: RetryFlag,
    pub(crate) broker: Arc<str>,
    pub(crate) queue_id: u32,
    pub(crate) queue_offset: i64,
}

impl ReceiptHandle {
    /// Whether the broker delivers the messages of the queue in their order.
    pub(crate) const fn is_ordered(&self) -> bool {
        self.revive_queue == ORDERED
    }
}

/// The kind of topic that holds a message: the original topic, or the retry topic of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RetryFlag {
    /// The topic that the message was sent to.
    Normal,
    /// `%RETRY%group_topic`.
    RetryV1,
    /// `%RETRY%group+topic`, an option of brokers since 5.2.0.
    RetryV2,
}

impl RetryFlag {
    /// The kind of the topic named `topic`.
    pub(crate) fn of_topic(topic: &str) -> Self {
        match topic.strip_prefix(RETRY_PREFIX) {
            None => Self::Normal,
            Some(name) if name.contains('+') => Self::RetryV2,
            Some(_) => Self::RetryV1,
        }
    }

    /// The name of the topic of this kind that holds messages of `topic` for `group`.
    pub(crate) fn topic_name<'a>(self, group: &str, topic: &'a str) -> Cow<'a, str> {
        match self {
            Self::Normal => Cow::Borrowed(topic),
            Self::RetryV1 => Cow::Owned(format!("{RETRY_PREFIX}{group}_{topic}")),
            Self::RetryV2 => Cow::Owned(format!("{RETRY_PREFIX}{group}+{topic}")),
        }
    }

    /// The permission that `group` needs under ACL 2.0 to ack a message in this kind of retry topic, or to
    /// change its invisible time. The ACL treats everything after `%RETRY%` as a group name. `None` for the
    /// original topic.
    pub(crate) fn right(self, group: &str, topic: &str) -> Option<String> {
        Some(format!("SUB on Group:{}", self.topic_name(group, topic).strip_prefix(RETRY_PREFIX)?))
    }

    /// The digit in handles and responses.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "0",
            Self::RetryV1 => "1",
            Self::RetryV2 => "2",
        }
    }

    /// The kind with this digit.
    pub(crate) fn parse(digit: &str) -> Option<Self> {
        [Self::Normal, Self::RetryV1, Self::RetryV2].into_iter().find(|flag| flag.as_str() == digit)
    }
}

impl fmt::Display for ReceiptHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { start_offset, pop_time, invisible_ms, revive_queue, .. } = self;
        let Self { retry, broker, queue_id, queue_offset, .. } = self;
        write!(f, "{start_offset} {pop_time} {invisible_ms} {revive_queue} ")?;
        write!(f, "{} {broker} {queue_id} {queue_offset}", retry.as_str())
    }
}

/// Reads a handle. The error has an excerpt of the text. Fields after the eighth are ignored: proxies add
/// one.
impl FromStr for ReceiptHandle {
    type Err = FieldError;

    fn from_str(text: &str) -> Result<Self, FieldError> {
        parse(text).ok_or_else(|| {
            FieldError::new("extraInfo", Some(text).filter(|text| !text.is_empty()), "a receipt handle")
        })
    }
}

fn parse(text: &str) -> Option<ReceiptHandle> {
    let mut fields = text.split(' ');
    Some(ReceiptHandle {
        start_offset: fields.next()?.parse().ok()?,
        pop_time: fields.next()?.parse().ok()?,
        invisible_ms: fields.next()?.parse().ok()?,
        revive_queue: fields.next()?.parse().ok()?,
        retry: RetryFlag::parse(fields.next()?)?,
        broker: fields.next().filter(|broker| !broker.is_empty())?.into(),
        queue_id: fields.next()?.parse().ok()?,
        queue_offset: fields.next()?.parse().ok()?,
    })
}

/// The revive queue of ordered deliveries (`POP_ORDER_REVIVE_QUEUE`).
const ORDERED: i32 = 999;

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    prop_compose! {
        pub(in crate::protocol) fn handle()(
            [start_offset, pop_time, invisible_ms, queue_offset] in any::<[i64; 4]>(),
            revive_queue in any::<i32>(),
            retry in prop::sample::select(vec![RetryFlag::Normal, RetryFlag::RetryV1, RetryFlag::RetryV2]),
            broker in "[!-~ä]{1,20}",
            queue_id in any::<u32>(),
        ) -> ReceiptHandle {
            let broker = broker.into();
            ReceiptHandle {
                start_offset, pop_time, invisible_ms, revive_queue, retry, broker, queue_id, queue_offset,
            }
        }
    }

    #[test]
    fn a_handle_of_java_is_read_and_written_as_it_was() {
        let java = "100 1700000000000 60000 3 0 broker-a 2 103";
        let handle: ReceiptHandle = java.parse().unwrap();
        assert_eq!((handle.start_offset, handle.queue_offset, handle.revive_queue), (100, 103, 3));
        assert_eq!((handle.retry, &*handle.broker, handle.queue_id), (RetryFlag::Normal, "broker-a", 2));
        assert_eq!(handle.to_string(), java);
        assert_eq!(format!("{java} 4096").parse(), Ok(handle), "a proxy adds the offset in the log");
    }

    #[test]
    fn a_made_up_handle_is_an_error_with_an_excerpt_of_it() {
        for text in ["", "x", "1 2 3 4 0 b 6", "1 2 3 4 9 b 6 7", "1 2 3 4 0  6 7", "1 2 3 4 0 b -6 7"] {
            let error = text.parse::<ReceiptHandle>().unwrap_err();
            assert!(error.to_string().contains("a receipt handle"), "{error}");
        }
        assert!("x".repeat(1 << 20).parse::<ReceiptHandle>().unwrap_err().to_string().len() < 500);
    }

    #[test]
    fn each_kind_of_topic_has_its_name_and_is_recognised_by_it() {
        for (flag, name) in [
            (RetryFlag::Normal, "orders"),
            (RetryFlag::RetryV1, "%RETRY%shop_orders"),
            (RetryFlag::RetryV2, "%RETRY%shop+orders"),
        ] {
            assert_eq!(flag.topic_name("shop", "orders"), name);
            assert_eq!(RetryFlag::of_topic(name), flag);
        }
    }

    proptest! {
        #[test]
        fn a_handle_is_read_as_it_was_written(handle in handle()) {
            prop_assert_eq!(handle.to_string().parse(), Ok(handle));
        }

        #[test]
        fn no_text_makes_the_reader_panic(text in "[0-9a-z -]{0,60}|.*") {
            if let Ok(handle) = text.parse::<ReceiptHandle>() {
                prop_assert_eq!(handle.to_string().parse(), Ok(handle));
            }
        }
    }
}
