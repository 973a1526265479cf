//! The frames between the raw clients and the server, written and read without the codec of the transport.

pub(crate) mod decimal;
pub(crate) mod read;
pub(crate) mod template;
pub(crate) mod write;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{Code, Fields, Header};

use crate::ClientOptions;

/// `SEND_MESSAGE_V2`.
pub(crate) const SEND: Code = Code(310);
/// A request that the server never responds to.
pub(crate) const NO_RESPONSE: Code = Code(39_310);
/// The topic of the producers, with [`TOPIC_QUEUES`] queues at one broker.
pub(crate) const TOPIC: &str = "BenchTopic";
/// At most ten, so that a queue id has one digit.
pub(crate) const TOPIC_QUEUES: u32 = 4;
/// The group of the producers.
pub(crate) const GROUP: &str = "bench-producers";
/// The first opaque of the raw clients, so that each has ten digits.
pub(crate) const FIRST_OPAQUE: u32 = 1_000_000_000;

/// The time limit of a request. One without a response outlasts every run.
pub(crate) fn deadline(code: Code) -> Duration {
    Duration::from_secs(if code == NO_RESPONSE { 600 } else { 3 })
}

/// The body of every request.
pub(crate) fn body(options: &ClientOptions) -> Bytes {
    Bytes::from(vec![b'.'; options.load.body])
}

/// The server of each connection: the same port on successive loopback addresses, so that each is a peer of
/// its own.
pub(crate) fn servers(options: &ClientOptions) -> impl Iterator<Item = SocketAddr> {
    let server = options.server;
    (0..options.load.connections as u32).map(move |place| match server.ip() {
        IpAddr::V4(first) => (Ipv4Addr::from_bits(first.to_bits() + place), server.port()).into(),
        IpAddr::V6(_) => server,
    })
}

/// The header of a send, `SendMessageRequestHeaderV2`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendHeader<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
    pub(crate) default_topic: &'a str,
    pub(crate) default_topic_queues: i32,
    pub(crate) queue_id: i32,
    pub(crate) sys_flag: i32,
    pub(crate) born_ms: i64,
    pub(crate) flag: i32,
    pub(crate) properties: &'a str,
    pub(crate) reconsume_times: i32,
    pub(crate) broker: &'a str,
}

impl SendHeader<'static> {
    /// The header of the send with this number.
    pub(crate) const fn numbered(number: u64) -> Self {
        Self {
            group: GROUP,
            topic: TOPIC,
            default_topic: "TBW102",
            default_topic_queues: 4,
            queue_id: (number % 4) as i32,
            sys_flag: 0,
            born_ms: 1_760_000_000_000 + number as i64,
            flag: 0,
            properties: "UNIQ_KEY\u{1}7F00000100002A9F18B4AAC2D1F10001\u{2}WAIT\u{1}true\u{2}",
            reconsume_times: 0,
            broker: "broker-a",
        }
    }
}

impl Header for SendHeader<'_> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("a", self.group);
        fields.str("b", self.topic);
        fields.str("c", self.default_topic);
        fields.int("d", self.default_topic_queues.into());
        fields.int("e", self.queue_id.into());
        fields.int("f", self.sys_flag.into());
        fields.int("g", self.born_ms);
        fields.int("h", self.flag.into());
        fields.str("i", self.properties);
        fields.int("j", self.reconsume_times.into());
        fields.str("n", self.broker);
    }
}
