//! A broker's transaction check, which asks whether to commit a half message. The request is one-way, and its
//! body is the message.

use std::borrow::Cow;

use rocketmq_transport::{Command, FieldError, Fields, Header};

use crate::{message::stored::StoredRecord, protocol::operation::DecodeHeader};

/// The header of the request (`CheckTransactionStateRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CheckTransaction<'a> {
    pub(crate) topic: Cow<'a, str>,
    /// The offset of the half message in the queue of half messages.
    pub(crate) half_offset: i64,
    /// Its offset in the log of the broker.
    pub(crate) log_offset: i64,
    /// The unique key of the message.
    pub(crate) message_id: Cow<'a, str>,
    pub(crate) transaction_id: Cow<'a, str>,
    /// The name of the broker. Brokers of version 4 do not send it.
    pub(crate) broker: Cow<'a, str>,
}

impl CheckTransaction<'static> {
    /// Reads the header of `request`, with the topic of its message.
    ///
    /// The header names one of the broker's internal half-message topics. Access control would refuse a
    /// decision that echoes this name, unless the producer may send to every topic.
    pub(crate) fn with_real_topic(request: &Command) -> Result<Self, FieldError> {
        let mut header = Self::decode(request)?;
        if let Ok(record) = StoredRecord::decode(&request.body_bytes()) {
            header.topic = record.topic.into();
        }
        Ok(header)
    }
}

impl DecodeHeader for CheckTransaction<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [half_offset, log_offset] = command.select(["tranStateTableOffset", "commitLogOffset"]);
        let [topic, message_id, transaction_id, broker] =
            command.select(["topic", "msgId", "transactionId", "bname"]);
        Ok(Self {
            topic: Cow::Owned(topic.into_value().unwrap_or_default().into_owned()),
            half_offset: half_offset.require()?,
            log_offset: log_offset.require()?,
            message_id: Cow::Owned(message_id.into_value().unwrap_or_default().into_owned()),
            transaction_id: Cow::Owned(transaction_id.into_value().unwrap_or_default().into_owned()),
            broker: Cow::Owned(broker.into_value().unwrap_or_default().into_owned()),
        })
    }
}

impl Header for CheckTransaction<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", &self.topic);
        fields.int("tranStateTableOffset", self.half_offset);
        fields.int("commitLogOffset", self.log_offset);
        fields.str("msgId", &self.message_id);
        fields.str("transactionId", &self.transaction_id);
        fields.str("bname", &self.broker);
    }
}
