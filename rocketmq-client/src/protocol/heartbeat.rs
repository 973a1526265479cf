//! Registering the groups of a client with a broker, and unregistering them.

use std::{borrow::Cow, collections::BTreeSet};

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};
use serde::{Deserialize, Deserializer, Serialize};

use super::{
    code,
    json::{JsonBody, enum_name, null_as_default, number, numbers},
    operation::{DecodeHeader, Operation},
};

/// The groups of a client (`HeartbeatData`), sent as a body. The header of a heartbeat has no fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Heartbeat {
    #[serde(rename = "clientID")]
    pub(crate) client_id: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) producer_data_set: Vec<ProducerData>,
    #[serde(default, deserialize_with = "null_as_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) consumer_data_set: Vec<ConsumerData>,
    /// 0 and false: the heartbeat contains all subscriptions, and does not refer to an earlier one.
    #[serde(default, deserialize_with = "number")]
    pub(crate) heartbeat_fingerprint: i32,
    #[serde(default)]
    pub(crate) without_sub: bool,
}

/// A producer group of a client (`ProducerData`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ProducerData {
    pub(crate) group_name: String,
}

/// A consumer group of a client (`ConsumerData`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsumerData {
    pub(crate) group_name: String,
    #[serde(default, deserialize_with = "consume_type")]
    pub(crate) consume_type: String,
    #[serde(default, deserialize_with = "message_model")]
    pub(crate) message_model: String,
    #[serde(default, deserialize_with = "consume_from_where")]
    pub(crate) consume_from_where: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) subscription_data_set: Vec<SubscriptionData>,
    #[serde(default)]
    pub(crate) unit_mode: bool,
}

impl ConsumerData {
    /// A group whose consumers share the messages. Brokers need its type for their lists of clients.
    pub(crate) fn new(group_name: String, subscription_data_set: Vec<SubscriptionData>) -> Self {
        Self {
            group_name,
            consume_type: "CONSUME_ACTIVELY".into(),
            message_model: "CLUSTERING".into(),
            consume_from_where: "CONSUME_FROM_LAST_OFFSET".into(),
            subscription_data_set,
            unit_mode: false,
        }
    }
}

/// Reads a `ConsumeType`.
fn consume_type<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    enum_name(deserializer, &["CONSUME_ACTIVELY", "CONSUME_PASSIVELY", "CONSUME_POP"])
}

/// Reads a `MessageModel`.
fn message_model<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    enum_name(deserializer, &["BROADCASTING", "CLUSTERING"])
}

/// Reads a `ConsumeFromWhere`.
fn consume_from_where<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let names = [
        "CONSUME_FROM_LAST_OFFSET",
        "CONSUME_FROM_LAST_OFFSET_AND_FROM_MIN_WHEN_BOOT_FIRST",
        "CONSUME_FROM_MIN_OFFSET",
        "CONSUME_FROM_MAX_OFFSET",
        "CONSUME_FROM_FIRST_OFFSET",
        "CONSUME_FROM_TIMESTAMP",
    ];
    enum_name(deserializer, &names)
}

/// The subscription of a consumer group to one topic (`SubscriptionData`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SubscriptionData {
    pub(crate) topic: String,
    /// The filter: tags separated by `||`, or `*` for every message.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) sub_string: String,
    /// Grows with each change of the filter.
    #[serde(default, deserialize_with = "number")]
    pub(crate) sub_version: i64,
    /// The language of the filter. Empty means `TAG`.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) expression_type: String,
    /// The tags in a filter by tags.
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) tags_set: Vec<String>,
    /// Their hashes. Brokers filter by these, and do not derive them from the expression.
    #[serde(default, deserialize_with = "numbers")]
    pub(crate) code_set: Vec<i32>,
    #[serde(default)]
    pub(crate) class_filter_mode: bool,
}

impl SubscriptionData {
    /// Creates a subscription with the lowest version. It never replaces another subscription on the broker,
    /// while any Java or Go consumer's subscription replaces it.
    pub(crate) fn new(topic: String, expression_type: &str, expression: &str) -> Self {
        let tags_set: Vec<String> = match (expression_type, expression) {
            ("TAG", tags) if tags != "*" => tags_of(tags).map(str::to_owned).collect(),
            _ => Vec::new(),
        };
        Self {
            topic,
            sub_string: expression.into(),
            sub_version: 0,
            expression_type: expression_type.into(),
            code_set: tags_set.iter().map(|tag| java_hash(tag)).collect(),
            tags_set,
            class_filter_mode: false,
        }
    }
}

impl JsonBody for Heartbeat {}

impl Header for Heartbeat {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for Heartbeat {
    const CODE: Code = code::HEART_BEAT;
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}

/// The header of a request that unregisters a group (`UnregisterClientRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Unregister<'a> {
    pub(crate) client_id: Cow<'a, str>,
    /// Empty if a consumer unregisters.
    pub(crate) producer_group: Cow<'a, str>,
    /// Empty if a producer unregisters.
    pub(crate) consumer_group: Cow<'a, str>,
}

impl Header for Unregister<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("clientID", &self.client_id);
        fields.str("producerGroup", &self.producer_group);
        fields.str("consumerGroup", &self.consumer_group);
    }
}

impl DecodeHeader for Unregister<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [client_id, producer_group, consumer_group] =
            command.select(["clientID", "producerGroup", "consumerGroup"]);
        Ok(Self {
            client_id: Cow::Owned(client_id.require()?),
            producer_group: Cow::Owned(producer_group.into_value().unwrap_or_default().into_owned()),
            consumer_group: Cow::Owned(consumer_group.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Operation for Unregister<'_> {
    const CODE: Code = code::UNREGISTER_CLIENT;
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}

/// The tags of an expression such as `a || b`, as Java's clients and the brokers read it (`FilterAPI`).
pub(crate) fn tags_of(expression: &str) -> impl Iterator<Item = &str> {
    // Java trims only these characters. Other white space is part of a tag, and of the hash that brokers
    // compare.
    expression.split("||").map(|tag| tag.trim_matches(|it| it <= ' ')).filter(|tag| !tag.is_empty())
}

/// Normalizes a filter for comparison, ignoring the order of tags and the spaces around them.
pub(crate) fn filter_meaning<'a>(language: &'a str, expression: &'a str) -> (&'a str, BTreeSet<&'a str>) {
    match (language, expression.trim_matches(|it| it <= ' ')) {
        ("" | "TAG", "" | "*") => ("TAG", BTreeSet::new()),
        ("" | "TAG", tags) => ("TAG", tags_of(tags).collect()),
        (language, expression) => (language, BTreeSet::from_iter([expression])),
    }
}

/// Java's `String.hashCode`, computed over UTF-16 code units. Brokers compare tags by it.
pub(crate) fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_reads_as_it_was_written_and_as_java_writes_it() {
        let heartbeat = Heartbeat {
            client_id: "10.0.0.1@7".into(),
            producer_data_set: vec![ProducerData { group_name: "orders".into() }],
            consumer_data_set: vec![ConsumerData::new(
                "x".into(),
                vec![SubscriptionData {
                    sub_version: 123,
                    ..SubscriptionData::new("T".into(), "TAG", "a || b")
                }],
            )],
            ..Heartbeat::default()
        };
        assert_eq!(Heartbeat::parse(&heartbeat.to_json()).unwrap(), heartbeat);
        let java =
            br#"{"clientID":"10.0.0.1@7","consumerDataSet":[{"consumeFromWhere":"CONSUME_FROM_LAST_OFFSET",
            "consumeType":"CONSUME_ACTIVELY","groupName":"x","messageModel":"CLUSTERING","subscriptionDataSet":[
            {"classFilterMode":false,"codeSet":[97,98],"expressionType":"TAG","subString":"a || b","subVersion":123,
            "tagsSet":["a","b"],"topic":"T"}],"unitMode":false}],"heartbeatFingerprint":0,
            "producerDataSet":[{"groupName":"orders"}],"withoutSub":false}"#;
        assert_eq!(Heartbeat::parse(java).unwrap(), heartbeat);
    }

    #[test]
    fn a_heartbeat_without_a_client_id_is_an_error_that_names_it() {
        let error = Heartbeat::parse(br#"{"producerDataSet":null}"#).unwrap_err();
        assert!(error.to_string().contains("clientID"), "{error}");
    }
}
