//! Creating a topic, or changing its settings.

use std::borrow::Cow;

use rocketmq_transport::{Code, Command, FieldError, Fields, Header};

use crate::protocol::{
    code,
    operation::{DecodeHeader, Operation},
};

/// The header of the request (`CreateTopicRequestHeader`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CreateTopic<'a> {
    pub(crate) topic: Cow<'a, str>,
    /// The topic whose settings it inherits.
    pub(crate) default_topic: Cow<'a, str>,
    pub(crate) read_queue_nums: i32,
    pub(crate) write_queue_nums: i32,
    /// Permission bits: 4 read, 2 write.
    pub(crate) perm: i32,
    pub(crate) sys_flag: i32,
    pub(crate) order: bool,
    /// Changes of attributes, such as `+message.type=FIFO`.
    pub(crate) attributes: Option<Cow<'a, str>>,
}

impl DecodeHeader for CreateTopic<'static> {
    fn decode(command: &Command) -> Result<Self, FieldError> {
        let [topic, default_topic, order, attributes] =
            command.select(["topic", "defaultTopic", "order", "attributes"]);
        let [read_queue_nums, write_queue_nums, perm, sys_flag] =
            command.select(["readQueueNums", "writeQueueNums", "perm", "topicSysFlag"]);
        Ok(Self {
            topic: Cow::Owned(topic.require()?),
            default_topic: Cow::Owned(default_topic.require()?),
            read_queue_nums: read_queue_nums.require()?,
            write_queue_nums: write_queue_nums.require()?,
            perm: perm.require()?,
            sys_flag: sys_flag.parse()?.unwrap_or(0),
            order: order.value().is_some_and(|value| value.eq_ignore_ascii_case("true")),
            attributes: attributes.into_value().map(|attributes| Cow::Owned(attributes.into_owned())),
        })
    }
}

impl Header for CreateTopic<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", &self.topic);
        fields.str("defaultTopic", &self.default_topic);
        fields.int("readQueueNums", self.read_queue_nums.into());
        fields.int("writeQueueNums", self.write_queue_nums.into());
        fields.int("perm", self.perm.into());
        fields.str("topicFilterType", "SINGLE_TAG");
        fields.int("topicSysFlag", self.sys_flag.into());
        fields.bool("order", self.order);
        fields.bool("force", false);
        fields.opt_str("attributes", self.attributes.as_deref());
    }
}

impl Operation for CreateTopic<'_> {
    const CODE: Code = code::UPDATE_AND_CREATE_TOPIC;
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}
