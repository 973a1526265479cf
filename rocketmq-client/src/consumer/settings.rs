//! The settings that all consumers have, and how they apply to the messages of a response.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use tracing::Span;

use super::{
    filter::MessageFilter,
    flow::window::{Prefetch, Size},
    long_poll::MAX_POLL_TIME,
    status::monitor::MonitorSettings,
};
use crate::{
    core::{
        ClientCore,
        registration::subscriptions::{Sharing, Subscription},
    },
    error::build::{BuildError, DEFAULT_CONSUMER_GROUP},
    message::{
        MessageError,
        namespace::Namespace,
        properties,
        queue::MessageQueue,
        received::{
            BufferedMessage, CorruptMessage, DecodeLimits, PackedMessage, ReceivedMessage, decode_packed,
        },
        validate,
    },
    protocol::admin::read_settings::{ReadMethod, ReadSettings},
};

#[derive(Clone)]
pub(crate) struct ConsumerSettings {
    namespace: Namespace,
    pub(super) group: Arc<str>,
    pub(super) topic: Arc<str>,
    pub(super) filter: MessageFilter,
    pub(super) wait_for_topic: bool,
    pub(super) ignores_members: bool,
    pub(super) has_dead_letter_details: bool,
    /// How long a broker holds a request while it has no message.
    pub(super) poll_time: Duration,
    pub(super) limits: Size,
    pub(super) prefetch: Prefetch,
    /// The byte limit up to which the buffer may grow for ordered batches.
    pub(super) max_grown_bytes: usize,
    pub(crate) decode: DecodeLimits,
    pub(super) on_unreadable: Option<OnUnreadable>,
    pub(super) before_process: Option<BeforeProcess>,
    pub(super) process_timeout: Duration,
    /// In messages per second.
    pub(super) max_rate: Option<u32>,
    /// Whether the topic is the retry topic of a member, which may not exist yet.
    pub(super) is_optional: bool,
}

/// An application callback that adds to the span in which a message is processed.
pub(crate) type BeforeProcess = Arc<dyn Fn(&ReceivedMessage, &Span) + Send + Sync>;

type OnUnreadable = Arc<dyn Fn(&CorruptMessage) + Send + Sync>;

impl ConsumerSettings {
    pub(super) fn new(client: &ClientCore, group: Arc<str>, topic: Arc<str>, max_buffered: usize) -> Self {
        Self {
            namespace: client.routes.namespace().clone(),
            group,
            topic,
            filter: MessageFilter::All,
            wait_for_topic: false,
            ignores_members: false,
            has_dead_letter_details: false,
            poll_time: Duration::from_secs(15),
            limits: Size { messages: max_buffered, bytes: 16 << 20 },
            prefetch: Prefetch::Adaptive,
            max_grown_bytes: 64 << 20,
            decode: DecodeLimits::default(),
            on_unreadable: None,
            before_process: None,
            process_timeout: Duration::from_mins(15),
            max_rate: None,
            is_optional: false,
        }
    }

    pub(super) const fn set_max_buffered(&mut self, messages: usize) {
        self.limits.messages = messages;
        self.prefetch = Prefetch::Fixed;
    }

    pub(super) const fn set_max_buffered_bytes(&mut self, bytes: usize) {
        self.limits.bytes = bytes;
        self.max_grown_bytes = bytes;
    }

    pub(super) fn check(&self, check_topic: fn(&str) -> Result<(), MessageError>) -> Result<(), BuildError> {
        match &*self.namespace.qualify(&self.group) {
            DEFAULT_CONSUMER_GROUP => return Err(BuildError::ConsumerGroupReserved),
            group if !validate::is_group(group) => return Err(BuildError::ConsumerGroup),
            _ => {}
        }
        check_topic(&self.namespace.qualify(&self.topic)).map_err(BuildError::Topic)?;
        let filter_rule = "must have tags that are not blank, are not * and do not contain ||, or an expression \
                           that is not blank; in text form, for example `*`, `paid || shipped`, `tags: on hold` or `sql: amount > 5.0`";
        check("filter", self.filter.is_valid(), filter_rule)?;
        check("poll_time", self.poll_time <= MAX_POLL_TIME, "must be at most 30 s")?;
        check("process_timeout", !self.process_timeout.is_zero(), "must be longer than zero")?;
        check("max_rate", self.max_rate != Some(0), "must be at least 1")?;
        check("max_buffered", self.limits.messages > 0, "must be at least 1")?;
        check("max_buffered_bytes", self.limits.bytes > 0, "must be at least 1")?;
        check("max_body_bytes", self.decode.max_body_bytes > 0, "must be at least 1")
    }

    /// The same settings for another topic.
    pub(super) fn for_topic(&self, topic: Arc<str>, filter: MessageFilter) -> Self {
        Self { topic, filter, is_optional: false, ..self.clone() }
    }

    pub(super) fn subscription(&self, sharing: Sharing) -> Subscription {
        let (expression_type, expression) = self.filter.expression();
        Subscription::new(
            self.group.clone(),
            self.topic.clone(),
            (expression_type, expression.into_owned()),
            sharing,
        )
    }

    /// How a consumer with these settings reads these `queues`, or any queue of the topic.
    pub(super) fn read_settings(&self, method: ReadMethod, queues: Option<&[MessageQueue]>) -> ReadSettings {
        let (expression_type, expression) = self.filter.expression();
        let name = |queue: &MessageQueue| (queue.broker().into(), queue.id().cast_signed());
        ReadSettings {
            topic: self.namespace.qualify(&self.topic).into_owned(),
            expression_type: expression_type.into(),
            expression: expression.into_owned(),
            queues: queues.map(|queues| queues.iter().map(name).collect()),
            method,
            is_broadcast: false,
            waits: !self.ignores_members,
        }
    }

    /// The settings for the monitor of a consumer that reads these `queues`, or all queues of the topic.
    pub(super) fn monitor_settings(
        &self,
        client: &ClientCore,
        queues: Option<&[MessageQueue]>,
    ) -> MonitorSettings {
        MonitorSettings {
            log: client.log.clone(),
            group: Arc::clone(&self.group),
            topic: Arc::clone(&self.topic),
            queues: queues.map(<[_]>::to_vec),
            wait_for_topic: self.wait_for_topic,
            is_optional: self.is_optional,
        }
    }

    /// Decodes the messages in a response from `broker`, and strips their namespace. A corrupt body is
    /// reported only later, when its message is unpacked.
    pub(super) fn messages(
        &self,
        body: Bytes,
        broker: &Arc<str>,
    ) -> impl Iterator<Item = Result<PackedMessage, CorruptMessage>> {
        decode_packed(body, broker, self.decode).map(|message| {
            let mut message = message.or_else(PackedMessage::corrupt)?;
            message.header.strip_namespace(&self.namespace);
            Ok(message)
        })
    }

    /// Returns the pulled messages as views into the response. `None` if the filter rejects any of them, or
    /// the response cannot be retained.
    pub(super) fn in_response(&self, body: &Bytes, queue: &MessageQueue) -> Option<Vec<BufferedMessage>> {
        if body.len() > (self.limits.bytes / KEPT_RESPONSE_DIVISOR).min(MAX_KEPT_RESPONSE) {
            return None;
        }
        BufferedMessage::in_response(body, queue, &self.namespace.qualify(queue.topic()), |encoded| {
            self.filter.accepts(|| properties::get(str::from_utf8(encoded).ok()?, properties::TAGS))
        })
    }

    /// Whether `message` matches the filter. A corrupt message always does, so that it is reported.
    pub(super) fn accepts(&self, message: &PackedMessage) -> bool {
        message.is_corrupt() || self.filter.accepts(|| message.header.tag())
    }
}

impl fmt::Debug for ConsumerSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsumerSettings").finish_non_exhaustive()
    }
}

/// Runs the application callback named `setting`. A panic is caught and logged, so that it cannot kill a
/// consumer task.
pub(super) fn guarded<T>(group: &str, setting: &str, call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call))
        .inspect_err(|_| {
            tracing::error!(event = "callback_panicked", group, setting, "an application callback panicked")
        })
        .ok()
}

/// An error if the value of `setting` is not valid.
pub(super) const fn check(
    setting: &'static str,
    is_valid: bool,
    reason: &'static str,
) -> Result<(), BuildError> {
    if is_valid { Ok(()) } else { Err(BuildError::Setting { setting, reason }) }
}

/// A retained response is freed only as a whole, so it may take up at most this fraction of the buffer.
const KEPT_RESPONSE_DIVISOR: usize = 128;
/// Larger responses are not retained. Their messages are large, so memory matters more than decoding time.
const MAX_KEPT_RESPONSE: usize = 128 << 10;
