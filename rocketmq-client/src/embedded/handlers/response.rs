//! Building responses.

use bytes::Bytes;
use rocketmq_transport::{Code, FieldError, Header, Response};

use super::context::BrokerContext;
use crate::{
    embedded::{refusal::RequestRefusal, state::store::RetainedMessage},
    message::stored::StoredRecord,
};

/// A response with status 0.
pub(super) fn success(header: impl Header + 'static, body: impl Into<Bytes>) -> Response {
    Response::success().with_header(header).with_body(body)
}

/// Messages of `topic` as a response body, in the format of the commit log.
pub(super) fn encode_messages(broker: BrokerContext<'_>, topic: &str, messages: &[RetainedMessage]) -> Bytes {
    let mut body = Vec::new();
    messages.iter().for_each(|message| body.extend(Vec::from(&record(broker, topic, message))));
    body.into()
}

/// A message of `topic` in the format of the commit log.
pub(super) fn record(broker: BrokerContext<'_>, topic: &str, message: &RetainedMessage) -> StoredRecord {
    let position = message.position;
    let content = &message.content;
    StoredRecord {
        queue_id: position.queue_id,
        flag: content.flag,
        queue_offset: position.queue_offset,
        log_offset: position.log_offset,
        sys_flag: content.sys_flag,
        born_timestamp: content.born_timestamp_ms,
        born_host: content.born_host,
        store_timestamp: content.store_timestamp_ms,
        store_host: broker.node.address,
        reconsume_times: content.reconsume_times,
        prepared_offset: 0,
        body: content.body.clone(),
        topic: topic.to_owned(),
        properties: content.properties.clone(),
    }
}

impl From<RequestRefusal> for Response {
    fn from(refusal: RequestRefusal) -> Self {
        Self { code: refusal.code, remark: Some(refusal.remark), header: Box::new(()), body: Bytes::new() }
    }
}

/// A missing or malformed field gives code 1, as at a real broker, whose remark is the text of an exception.
impl From<FieldError> for RequestRefusal {
    fn from(error: FieldError) -> Self {
        Self::new(Code::SYSTEM_ERROR, error.to_string())
    }
}
