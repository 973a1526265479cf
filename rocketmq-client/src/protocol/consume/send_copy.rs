//! Storing a copy of a failed message with an ordinary send.

use rocketmq_transport::{Code, Command, Fields, Header};

use crate::protocol::{operation::Operation, produce::send::SendRequest};

/// The header of a send with the field that brokers read for a retry topic
/// (`SendMessageProcessor.handleRetryAndDLQ`).
#[derive(Debug)]
pub(crate) struct SendCopy<'a> {
    pub(crate) send: SendRequest<'a>,
    /// A message with more retries becomes a dead letter. In version 4, also one with this many.
    pub(crate) max_retries: i32,
}

impl SendCopy<'_> {
    /// The name of `maxReconsumeTimes` in `SendMessageRequestHeaderV2`.
    pub(crate) const MAX_RETRIES: &'static str = "l";
}

impl Header for SendCopy<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        self.send.write(fields);
        fields.int(Self::MAX_RETRIES, self.max_retries.into());
    }
}

impl Operation for SendCopy<'_> {
    const CODE: Code = SendRequest::CODE;
    type Response = <SendRequest<'static> as Operation>::Response;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        SendRequest::decode_response(response)
    }
}
