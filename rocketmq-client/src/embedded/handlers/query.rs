//! Operations that find single messages: by key, and by broker-assigned id.

use rocketmq_transport::{Code, Command, Response};

use super::{
    context::BrokerContext,
    response::{encode_messages, success},
};
use crate::{
    embedded::{refusal::RequestRefusal, state::store::MessageContent},
    message::properties,
    protocol::{
        admin::query::{KeyKind, QueryMessage},
        code,
        operation::DecodeHeader,
        served::index_state::IndexState,
    },
};

/// The messages of a topic that have a key, the latest first.
pub(super) fn query_message(
    broker: BrokerContext<'_>,
    request: &Command,
) -> Result<Response, RequestRefusal> {
    let header = QueryMessage::decode(request)?;
    let max_messages =
        usize::try_from(header.max).unwrap_or(0).clamp(1, header.key_kind.max_records().into());
    let last = broker.state.store.last_message(broker.index);
    let index = IndexState { last_timestamp: last.store_timestamp_ms, last_log_offset: last.log_offset };
    let messages = broker.state.store.find(broker.index, &header.topic, max_messages, |content| {
        (header.begin..=header.end).contains(&content.store_timestamp_ms)
            && has_key(content, &header.key, header.key_kind)
    });
    let response = success(index, encode_messages(broker, &header.topic, &messages));
    if messages.is_empty() {
        let remark = "can not find message, maybe time range not correct";
        return Ok(Response { code: code::QUERY_NOT_FOUND, remark: Some(remark.into()), ..response });
    }
    Ok(response)
}

/// The message at an offset of the broker's commit log. The offset is part of the id from the broker.
pub(super) fn view_message(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let offset = request.require("offset")?;
    let Some((topic, message)) = broker.state.store.message_at(broker.index, offset) else {
        let remark = format!("can not find message by the offset, {offset}");
        return Err(RequestRefusal::new(Code::SYSTEM_ERROR, remark));
    };
    Ok(success((), encode_messages(broker, &topic, &[message])))
}

/// Whether a message has `key`: as its unique key, or as any key if the query does not say which kind it is.
fn has_key(content: &MessageContent, key: &str, kind: KeyKind) -> bool {
    // Most messages do not contain the key at all, which is known without decoding their properties.
    content.properties.contains(key)
        && (content.property(properties::UNIQ_KEY) == Some(key)
            || kind == KeyKind::Unspecified
                && content
                    .property(properties::KEYS)
                    .is_some_and(|keys| properties::keys(keys).any(|known| known == key)))
}
