//! Pulls messages and drops them: the work that no consumer can avoid.

use bytes::Bytes;
use rocketmq_bench_client::LoadCaller;
use rocketmq_transport::{Code, EncodeOptions, Fields, FrameLimits, Header, Opaque, Request};

use super::ping_pong::PingPongSocket;
use crate::{
    ClientOptions, Result,
    wire::{TOPIC, TOPIC_QUEUES, decimal, read},
};

/// Pulls the messages of one queue with one request after the other. Each call is a message, so only one in
/// 32 sends a request.
pub(crate) struct RawConsumer {
    socket: PingPongSocket,
    header: PullHeader,
    /// The messages of the last response that are not counted yet.
    rest: i64,
}

impl RawConsumer {
    /// One caller for each queue.
    pub(crate) async fn connect(options: &ClientOptions) -> Result<Vec<Self>> {
        let mut callers = Vec::new();
        for queue in 0..TOPIC_QUEUES {
            let socket = PingPongSocket::connect(options.broker.ok_or("no broker")?).await?;
            callers.push(Self { socket, header: PullHeader { queue, offset: 0 }, rest: 0 });
        }
        Ok(callers)
    }
}

impl LoadCaller for RawConsumer {
    async fn call(&mut self) -> Result<()> {
        while self.rest == 0 {
            let next = self.pull().await?;
            // At its end, the queue is read again.
            self.rest = next.map_or(0, |next| next - self.header.offset);
            self.header.offset = next.unwrap_or(0);
        }
        self.rest -= 1;
        Ok(())
    }
}

impl RawConsumer {
    /// Returns the offset after the pulled messages. `None` if there are none.
    async fn pull(&mut self) -> Result<Option<i64>> {
        let request = Request { code: Code(11), header: &self.header, body: Bytes::new() };
        let request = request.encode(Opaque(1), EncodeOptions::default(), &FrameLimits::default())?;
        let response = self.socket.exchange(&request).await?;
        let mut next = None;
        let header = read::header(read::header_bytes(response)?, |name, value| {
            if name == b"nextBeginOffset" {
                next = decimal::read(value);
            }
        })?;
        Ok(next.filter(|_| header.code == 0).map(|(next, _)| next))
    }
}

/// `PullMessageRequestHeader`, with its own subscription.
struct PullHeader {
    queue: u32,
    offset: i64,
}

impl Header for PullHeader {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("consumerGroup", "bench-raw-consumers");
        fields.str("topic", TOPIC);
        fields.int("queueId", self.queue.into());
        fields.int("queueOffset", self.offset);
        fields.int("maxMsgNums", 32);
        fields.int("sysFlag", 4);
        fields.int("commitOffset", 0);
        fields.int("suspendTimeoutMillis", 0);
        fields.str("subscription", "*");
        fields.int("subVersion", 0);
        fields.str("expressionType", "TAG");
    }
}
