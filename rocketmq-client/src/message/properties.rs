//! The encoding of properties (`MessageDecoder`): `name U+0001 value U+0002`, repeated.

/// Ends a name.
pub(crate) const NAME_END: char = '\u{1}';
/// Ends a value.
pub(crate) const VALUE_END: char = '\u{2}';
/// The bytes of an entry without its name and value.
pub(crate) const OVERHEAD: usize = 2;
/// Separates two keys.
pub(crate) const KEY_SEPARATOR: &str = " ";

/// The property for the keys, by which brokers index a message (`MessageConst`).
pub(crate) const KEYS: &str = "KEYS";
/// The property for the tag, by which consumers filter.
pub(crate) const TAGS: &str = "TAGS";
/// The property for the delay level of a message.
pub(crate) const DELAY: &str = "DELAY";
/// The property for the delay of a message in milliseconds.
pub(crate) const TIMER_DELAY_MS: &str = "TIMER_DELAY_MS";
/// The property for a delay in seconds, which only other clients send.
pub(crate) const TIMER_DELAY_SEC: &str = "TIMER_DELAY_SEC";
/// The property for the delivery time of a message, in milliseconds since the Unix epoch.
pub(crate) const TIMER_DELIVER_MS: &str = "TIMER_DELIVER_MS";
/// The properties with which this client sets a delay.
pub(crate) const DELAYS: [&str; 3] = [DELAY, TIMER_DELAY_MS, TIMER_DELIVER_MS];
/// The property for the delivery time at hosted services of version 4, in milliseconds since the Unix epoch.
/// Apache's brokers ignore it.
pub(crate) const START_DELIVER_TIME: &str = "__STARTDELIVERTIME";
/// The property in which a broker records the consumer group of a retried message.
pub(crate) const ORIGIN_GROUP: &str = "ORIGIN_GROUP";
/// The property for the priority.
pub(crate) const PRIORITY: &str = "_SYS_MSG_PRIORITY_";
/// The property for the light message queues (LMQ) that get the message besides its topic, separated by
/// commas.
pub(crate) const LIGHT_QUEUES: &str = "INNER_MULTI_DISPATCH";
/// The property for the lite topic that gets the message besides its parent topic.
pub(crate) const LITE_TOPIC: &str = "__LITE_TOPIC";
/// The properties that name queues which get the message besides its topic. If a message has both, brokers
/// replace the light message queues with the lite topic.
pub(crate) const QUEUE_NAMES: [&str; 2] = [LITE_TOPIC, LIGHT_QUEUES];
/// The properties that applications may set, and by which a broker decides where or when a message is
/// delivered. It ignores them in a batch.
pub(crate) const DISPATCH: [&str; 4] = [PRIORITY, LITE_TOPIC, LIGHT_QUEUES, START_DELIVER_TIME];
/// The property for the key by which a producer has selected the queue.
pub(crate) const SHARDING_KEY: &str = "__SHARDINGKEY";
/// The sharding key property of Apache's Go client. Brokers ignore it.
pub(crate) const GO_SHARDING_KEY: &str = "SHARDING_KEY";
/// The property in which `rmq copy` records where the original of a copy is stored.
pub(crate) const ORIGINAL_POSITION: &str = "ORIGINAL_POSITION";
/// Marks a message that is moved from another cluster. Since 5.3.2, a proxy accepts it for any type of topic.
pub(crate) const TRANSFER_FLAG: &str = "TRANSFER_FLAG";
/// The property that marks the half message of a transaction.
pub(crate) const HALF_MESSAGE: &str = "TRAN_MSG";
/// The property for the group of the producer of a half message.
pub(crate) const PRODUCER_GROUP: &str = "PGROUP";
/// The property for how many seconds a broker waits before it checks a half message's transaction.
pub(crate) const CHECK_IMMUNITY: &str = "CHECK_IMMUNITY_TIME_IN_SECONDS";
/// The property for the kind of a message, if it is a [`REPLY`].
pub(crate) const MESSAGE_TYPE: &str = "MSG_TYPE";
/// The value of [`MESSAGE_TYPE`] for the reply to a request.
pub(crate) const REPLY: &str = "reply";
/// The property for the id that a request and its reply have in common.
pub(crate) const CORRELATION_ID: &str = "CORRELATION_ID";
/// The property for the id of the client that waits for the reply.
pub(crate) const REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";
/// The property for the time that the requester waits for the reply, in milliseconds.
pub(crate) const TTL: &str = "TTL";
/// The property for the cluster of the broker that has stored a message. Only brokers set it.
pub(crate) const CLUSTER: &str = "CLUSTER";
/// The property for the id that the client gives a message.
pub(crate) const UNIQ_KEY: &str = "UNIQ_KEY";
/// The property for the namespace of the producer.
pub(crate) const INSTANCE_ID: &str = "INSTANCE_ID";
/// The encoded property that makes a broker wait for its disk flush and replicas, if it is configured to.
/// Brokers also wait if the property is absent.
pub(crate) const WAIT_FOR_STORE: &str = "WAIT\u{1}true\u{2}";
/// The property for the original topic of a message in a retry topic.
pub(crate) const RETRY_TOPIC: &str = "RETRY_TOPIC";
/// The property for the time at which POP first delivered a retried message, in milliseconds since the Unix
/// epoch.
pub(crate) const FIRST_POP_TIME: &str = "1ST_POP_TIME";
/// The property in which a retried message keeps the broker-assigned id of its original record.
pub(crate) const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
/// The property in which this client says why a message has become a dead letter.
pub(crate) const DEAD_LETTER_REASON: &str = "DEAD_LETTER_REASON";
/// The property for the region of the broker. Only brokers set it.
pub(crate) const MSG_REGION: &str = "MSG_REGION";
/// The property that is `false` if the broker wants no traces of the message.
pub(crate) const TRACE_ON: &str = "TRACE_ON";
/// The property for the handle with which a message is acknowledged. Only brokers set it.
pub(crate) const POP_CK: &str = "POP_CK";

/// Appends an entry. Several values are separated by [`KEY_SEPARATOR`]. Every entry ends with [`VALUE_END`],
/// including the last one, as brokers have written it since 5.2.0.
pub(crate) fn push<'v>(text: &mut String, name: &str, values: impl IntoIterator<Item = &'v str>) {
    text.push_str(name);
    text.push(NAME_END);
    for (index, value) in values.into_iter().enumerate() {
        if index > 0 {
            text.push_str(KEY_SEPARATOR);
        }
        text.push_str(value);
    }
    text.push(VALUE_END);
}

/// Appends an entry to the properties of any client. Clients older than 5.2.0 do not terminate their last
/// entry.
#[cfg(any(test, feature = "embedded-broker"))]
pub(crate) fn append(text: &mut String, name: &str, value: &str) {
    if !text.is_empty() && !text.ends_with(VALUE_END) {
        text.push(VALUE_END);
    }
    push(text, name, [value]);
}

/// The keys in the value of [`KEYS`], as brokers index them. Keys from other clients may contain any white
/// space but the separator.
pub(crate) fn keys(value: &str) -> impl Iterator<Item = &str> {
    value.split(KEY_SEPARATOR).filter(|key| !key.is_empty())
}

/// Reads the entries that have a name and a value, and skips the others as brokers do.
pub(crate) fn decode(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split(VALUE_END)
        .filter_map(|entry| entry.split_once(NAME_END))
        .filter(|(name, value)| !name.is_empty() && !value.is_empty())
}

/// The value of property `name`. If there are several, it is the last one, as in Java.
pub(crate) fn get<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    // Fast path: every received message is searched for properties that few messages have.
    if !text.contains(name) {
        return None;
    }
    decode(text).filter(|(known, _)| *known == name).last().map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reading_is_lenient() {
        for (text, expected) in [
            ("", vec![]),
            ("a\u{1}b", vec![("a", "b")]),
            ("a\u{1}b\u{2}", vec![("a", "b")]),
            ("\u{2}a\u{1}b\u{2}\u{2}c\u{1}d", vec![("a", "b"), ("c", "d")]),
            ("\u{1}b\u{2}a\u{1}\u{2}ab\u{2}", vec![]),
            ("a\u{1}b\u{1}c\u{2}", vec![("a", "b\u{1}c")]),
        ] {
            assert_eq!(decode(text).collect::<Vec<_>>(), expected, "{text:?}");
        }
    }

    #[test]
    fn an_entry_can_follow_one_without_its_end() {
        for (before, after) in [("", ""), ("a\u{1}b", "a\u{1}b\u{2}"), ("a\u{1}b\u{2}", "a\u{1}b\u{2}")] {
            let mut text = before.to_owned();
            append(&mut text, "c", "d");
            assert_eq!(text, format!("{after}c\u{1}d\u{2}"));
        }
    }

    #[test]
    fn the_last_value_of_a_name_counts() {
        let text = "a\u{1}1\u{2}b\u{1}2\u{2}a\u{1}3\u{2}a\u{1}\u{2}";
        assert_eq!([get(text, "a"), get(text, "b"), get(text, "c")], [Some("3"), Some("2"), None]);
    }

    proptest! {
        #[test]
        fn entries_read_as_they_were_written(
            pairs in prop::collection::vec(("[^\u{1}\u{2}]+", "[^\u{1}\u{2}]+"), 0..20),
        ) {
            let mut text = String::new();
            for (name, value) in &pairs {
                push(&mut text, name, [value.as_str()]);
            }
            let read: Vec<_> = decode(&text).collect();
            let pairs: Vec<_> = pairs.iter().map(|(name, value)| (&**name, &**value)).collect();
            prop_assert_eq!(read, pairs);
        }

        #[test]
        fn no_text_makes_the_reader_panic(text in ".*") {
            prop_assert!(decode(&text).count() <= text.len());
        }
    }
}
