//! Reading a message at its position in the log of a broker.

use bytes::Bytes;
use rocketmq_transport::{Code, Command, Fields, Header};

use crate::protocol::{code, operation::Operation};

/// The header of the request (`ViewMessageRequestHeader`).
#[derive(Debug)]
pub(crate) struct ViewMessage<'a> {
    /// Only for access control.
    pub(crate) topic: &'a str,
    pub(crate) log_offset: i64,
}

impl Header for ViewMessage<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", self.topic);
        fields.int("offset", self.log_offset);
    }
}

impl Operation for ViewMessage<'_> {
    const CODE: Code = code::VIEW_MESSAGE_BY_ID;
    /// Empty if the log has nothing there. The broker does not check that a record begins at the position.
    type Response = Bytes;

    fn decode_response(response: &Command) -> Option<Bytes> {
        match response.code() {
            Code::SUCCESS => Some(response.body_bytes()),
            Code::SYSTEM_ERROR if response.remark()?.starts_with(NOT_FOUND) => Some(Bytes::new()),
            _ => None,
        }
    }
}

/// The start of the remark for a position outside of the log (`QueryMessageProcessor`).
const NOT_FOUND: &str = "can not find message by the offset";
