//! The bare pipe with what a broker needs of each send: a unique key, the time and a queue. Of the response
//! it reads where the message is stored.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_bench_client::LoadCaller;

use super::pipe::Pipe;
use crate::{
    ClientOptions, Result,
    wire::{
        self, TOPIC_QUEUES, decimal,
        read::{self, RawHeader},
        template::{MessageFields, MessageTemplate},
    },
};

/// A caller of a pipe to one broker that all callers share.
pub(crate) struct RawProducer {
    pipe: Arc<Pipe<StoredMessage>>,
    template: Arc<MessageTemplate>,
    body: Bytes,
    /// The part of the unique keys that all messages of this caller have.
    caller: u32,
    count: u32,
}

/// The response of a broker.
#[derive(Default)]
struct StoredMessage {
    code: i32,
    message_id: Bytes,
    queue_id: Option<i64>,
    queue_offset: Option<i64>,
}

impl RawProducer {
    /// One caller for each request in flight.
    pub(crate) async fn connect(options: &ClientOptions) -> Result<Vec<Self>> {
        let pipe = Pipe::connect(options.broker.ok_or("no broker")?, read_response).await?;
        let template = Arc::new(MessageTemplate::new(options.load.body));
        let caller = |caller| Self {
            pipe: Arc::clone(&pipe),
            template: Arc::clone(&template),
            body: wire::body(options),
            caller,
            count: caller,
        };
        Ok((0..options.load.in_flight as u32).map(caller).collect())
    }
}

impl LoadCaller for RawProducer {
    async fn call(&mut self) -> Result<()> {
        self.count = self.count.wrapping_add(1);
        let born_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64;
        let fields =
            MessageFields { queue: self.count % TOPIC_QUEUES, born_ms, key: [self.caller, self.count] };
        let write = |out: &mut Vec<u8>, opaque| self.template.write(out, opaque, &fields);
        let (_, response) = self.pipe.send(write, &self.body);
        let StoredMessage { code, message_id, queue_id, queue_offset } = response.await?;
        if code != 0
            || message_id.is_empty()
            || queue_id != Some(fields.queue.into())
            || queue_offset.is_none()
        {
            return Err(format!("not stored in queue {}: code {code}", fields.queue).into());
        }
        Ok(())
    }
}

fn read_response(frame: Bytes) -> Result<(u32, StoredMessage)> {
    let mut stored = StoredMessage::default();
    let number = |value| decimal::read(value).map(|(number, _)| number);
    let RawHeader { code, opaque, .. } =
        read::header(read::header_bytes(&frame)?, |name, value| match name {
            b"msgId" => stored.message_id = frame.slice_ref(value),
            b"queueId" => stored.queue_id = number(value),
            b"queueOffset" => stored.queue_offset = number(value),
            _ => {}
        })?;
    Ok((opaque, StoredMessage { code, ..stored }))
}
