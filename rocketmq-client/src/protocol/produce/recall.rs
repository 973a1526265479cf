//! Recalling a delayed message before it is delivered (since 5.3.2).

use std::borrow::Cow;

use base64::{
    Engine as _,
    alphabet::URL_SAFE,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use crate::{
    compatibility::Feature,
    protocol::{
        code,
        operation::{DecodeHeader, Operation},
    },
};

/// The header of the request (`RecallMessageRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecallMessage<'a> {
    pub(crate) group: Cow<'a, str>,
    pub(crate) topic: Cow<'a, str>,
    /// An encoded [`RecallHandle`].
    pub(crate) handle: Cow<'a, str>,
    /// The name of the broker, which proxies require.
    pub(crate) broker: Cow<'a, str>,
}

impl Header for RecallMessage<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("producerGroup", &self.group);
        fields.str("topic", &self.topic);
        fields.str("recallHandle", &self.handle);
        fields.str("bname", &self.broker);
    }
}

impl DecodeHeader for RecallMessage<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [group, topic, handle, broker] =
            command.select(["producerGroup", "topic", "recallHandle", "bname"]);
        Ok(Self {
            group: Cow::Owned(group.into_value().unwrap_or_default().into_owned()),
            topic: Cow::Owned(topic.require()?),
            handle: Cow::Owned(handle.require()?),
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Operation for RecallMessage<'_> {
    const CODE: Code = code::RECALL_MESSAGE;
    const FEATURE: Option<&'static Feature> = Some(Feature::RECALL);
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}

/// What a handle says about its message (`RecallMessageHandle.HandleV1`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecallHandle {
    pub(crate) topic: String,
    /// The name of the broker that has stored the message.
    pub(crate) broker: String,
    /// When the message is due, in milliseconds since the Unix epoch.
    pub(crate) due: i64,
    pub(crate) unique_key: String,
}

impl RecallHandle {
    /// The handle as text.
    #[cfg(any(test, feature = "embedded-broker"))]
    pub(crate) fn encode(&self) -> String {
        let Self { topic, broker, due, unique_key } = self;
        ENCODING.encode(format!("{VERSION} {topic} {broker} {due} {unique_key}"))
    }

    /// Reads a handle. `None` if it is invalid.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        let text = String::from_utf8(ENCODING.decode(text).ok()?).ok()?;
        let mut parts = text.split(' ').map(str::to_owned);
        parts.next().filter(|version| version == VERSION)?;
        let topic = parts.next()?;
        let broker = parts.next()?;
        let due = parts.next()?;
        let unique_key = parts.next()?;
        parts.next().is_none().then_some(Self { topic, broker, due: due.parse().ok()?, unique_key })
    }
}

const VERSION: &str = "v1";
/// Brokers write the padding.
const ENCODING: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handle_is_read_as_it_was_written_and_any_other_text_is_refused() {
        let handle = RecallHandle {
            topic: "reminders".into(),
            broker: "broker-a".into(),
            due: 1_700_000_000_000,
            unique_key: "0A".into(),
        };
        assert_eq!(RecallHandle::decode(&handle.encode()), Some(handle.clone()));
        assert_eq!(RecallHandle::decode(handle.encode().trim_end_matches('=')), Some(handle));
        let refused = ["v2 t b 1 0A", "v1 t b 1", "v1 t b x 0A", "v1 t b 1 0A more", ""];
        for text in refused.map(|text| ENCODING.encode(text)).iter().map(String::as_str).chain(["%", "dj-"]) {
            assert_eq!(RecallHandle::decode(text), None, "{text}");
        }
    }
}
