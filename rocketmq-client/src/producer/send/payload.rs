//! The validated, encoded and compressed form of a message, from which each attempt makes its request.

use std::borrow::Cow;

use bytes::Bytes;
use rocketmq_transport::{Permit, Stage};
use tokio::{runtime::Handle, time::Instant};

use super::{
    history::History,
    spec::{MessageKind, SendSpec},
    wait_queues::wait_in_queue,
};
use crate::{
    cluster::routes::PublishRoute,
    message::{
        PlainProperties,
        compression::{CompressionFormat, compress},
        properties::{self, INSTANCE_ID, SHARDING_KEY, WAIT_FOR_STORE},
        queue::MessageQueue,
        validate,
    },
    producer::{outcome::error_kind::SendErrorKind, state::compressor::Compressor},
    protocol::{
        produce::{batch, send::SendRequest},
        route::{DEFAULT_TOPIC, DEFAULT_TOPIC_QUEUES},
    },
    runtime::{system::unix_millis, time::until},
};

/// The parts of a request that do not depend on its broker.
pub(super) struct Payload {
    /// The encoded properties. `None` if `plain_properties` is all that the message needs.
    properties: Option<String>,
    plain_properties: PlainProperties,
    born_timestamp: i64,
    /// Boxed, because it is rare and would enlarge the future of every send.
    compressed: Option<Box<(Bytes, CompressionFormat)>>,
    /// Accounts for the memory of a body that is kept for a retry.
    retained: Option<Permit>,
}

/// Fails if the send would be refused before its first request.
pub(crate) fn check(spec: &SendSpec<'_>) -> Result<(), SendErrorKind> {
    if spec.is_shut_out() {
        return Err(SendErrorKind::Closed);
    }
    Payload::new(spec, None, spec.began).map(drop)
}

/// Accounts for the body, unless no retry can follow.
#[inline(always)]
fn retain(spec: &SendSpec<'_>) -> Result<Option<Permit>, SendErrorKind> {
    let bytes = spec.message.body().len() as u64;
    match spec.attempts {
        Some(1) => Ok(None),
        _ => spec.producer.client.transport.retain(bytes).map(Some).map_err(SendErrorKind::QueueSaturated),
    }
}

impl Payload {
    /// Runs the checks that need no request, and encodes the properties.
    #[inline]
    pub(super) fn new(
        spec: &SendSpec<'_>,
        cached: Option<&PublishRoute>,
        now: Instant,
    ) -> Result<Self, SendErrorKind> {
        let SendSpec { producer, message, message_id, .. } = spec;
        let namespace = producer.client.routes.namespace();
        // The topic of a cached route was checked before.
        if cached.is_none() {
            validate::topic(&namespace.qualify(message.topic())).map_err(SendErrorKind::InvalidMessage)?;
        }
        if !spec.is_checked {
            message
                .check_content(producer.settings.max_message_size)
                .map_err(SendErrorKind::InvalidMessage)?;
        }
        if let Some(queue) = spec.queue.as_ref().filter(|queue| queue.topic() != message.topic()) {
            return Err(SendErrorKind::NoSuchQueue(queue.clone()));
        }
        if spec.deadline.is_expired(now) {
            return Err(SendErrorKind::DeadlineExpired);
        }
        let retained = retain(spec)?;
        let mut properties = message.encode_properties(message_id);
        if let Some(namespace) = namespace.name() {
            let encoded = properties.get_or_insert_with(|| message_id.as_property().to_owned());
            properties::push(encoded, INSTANCE_ID, [namespace]);
        }
        // Java's replies do not carry this property.
        if let Some(encoded) = &mut properties
            && !spec.kind.is_reply()
        {
            encoded.push_str(WAIT_FOR_STORE);
        }
        let plain_properties = PlainProperties::new(message_id);
        if spec.kind == MessageKind::Batch {
            let encoded = properties.as_deref().unwrap_or_else(|| plain_properties.as_str());
            properties = Some(batch::header_properties(encoded, message_id));
        }
        let born_timestamp = unix_millis();
        let compressed = spec.compressed.map(|format| Box::new((message.body().clone(), format)));
        Ok(Self { properties, plain_properties, born_timestamp, compressed, retained })
    }

    /// Whether the body counts towards the client's limit.
    pub(super) const fn is_retained(&self) -> bool {
        self.retained.is_some()
    }

    /// Stops accounting for the body, until [`retain`](Self::retain).
    pub(super) fn release(&mut self) {
        self.retained = None;
    }

    pub(super) fn retain(&mut self, spec: &SendSpec<'_>) -> Result<(), SendErrorKind> {
        self.retained = retain(spec)?;
        Ok(())
    }

    /// Compresses the body for all attempts, if that makes it smaller.
    pub(super) async fn compress(
        &mut self,
        spec: &SendSpec<'_>,
        compressor: &Compressor,
        history: &mut History,
    ) -> Result<(), SendErrorKind> {
        history.enter(Stage::Admission);
        let body = spec.message.body();
        let format = compressor.settings.format;
        let compressed = match Handle::try_current() {
            Ok(runtime) if body.len() > MAX_INLINE => {
                let in_thread = async {
                    let processor = wait_in_queue(spec, || compressor.reserve()).await?;
                    until(spec.deadline.at(), compressor.compress(processor, &runtime, body.clone())).await
                };
                history.wait(spec, in_thread).await?.ok_or(SendErrorKind::DeadlineExpired)?
            }
            _ => compress(body, format),
        };
        history.tick();
        if let Some(compressed) = compressed {
            history.record_compression(compressed.len());
            self.compressed = Some(Box::new((compressed.into(), format)));
        }
        Ok(())
    }

    /// Sets or removes the sharding key property. A proxy requires it for FIFO topics, and rejects it for
    /// NORMAL topics.
    pub(super) fn set_sharding_key(&mut self, key: Option<&str>) {
        let Some(encoded) = &mut self.properties else { return };
        let is_other = |entry: &&str| entry.split(properties::NAME_END).next() != Some(SHARDING_KEY);
        *encoded = encoded.split_inclusive(properties::VALUE_END).filter(is_other).collect();
        if let Some(key) = key {
            properties::push(encoded, SHARDING_KEY, [key]);
        }
    }

    pub(super) fn compression(&self) -> Option<CompressionFormat> {
        self.compressed.as_deref().map(|(_, format)| *format)
    }

    #[inline]
    pub(super) fn body(&self, spec: &SendSpec<'_>) -> Bytes {
        self.compressed.as_deref().map_or(spec.message.body(), |(body, _)| body).clone()
    }

    /// The header of a request to `queue`. Inlined, so that it is created in place.
    #[inline(always)]
    pub(super) fn header<'a>(&'a self, spec: &'a SendSpec<'_>, queue: &'a MessageQueue) -> SendRequest<'a> {
        let namespace = spec.producer.client.routes.namespace();
        let of_kind = if spec.kind == MessageKind::Half { SendRequest::HALF_MESSAGE } else { 0 };
        SendRequest {
            group: namespace.qualify(spec.producer.member.group()),
            topic: namespace.qualify(spec.message.topic()),
            default_topic: Cow::Borrowed(DEFAULT_TOPIC),
            default_topic_queue_nums: DEFAULT_TOPIC_QUEUES.cast_signed(),
            queue_id: queue.id().cast_signed(),
            sys_flag: of_kind | self.compression().map_or(0, CompressionFormat::sys_flag),
            born_timestamp: self.born_timestamp,
            flag: spec.message.flag(),
            properties: Cow::Borrowed(
                self.properties.as_deref().unwrap_or_else(|| self.plain_properties.as_str()),
            ),
            reconsume_times: 0,
            batch: spec.kind == MessageKind::Batch,
            broker: Cow::Borrowed(queue.broker()),
        }
    }
}

/// The largest body, in bytes, that is compressed in the caller's task. A larger body would block the
/// thread's other tasks for too long.
const MAX_INLINE: usize = 16 << 10;
