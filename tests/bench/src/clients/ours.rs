//! The transport, as an application would use it.

use std::sync::Arc;

use bytes::Bytes;
use rocketmq_bench_client::LoadCaller;
use rocketmq_transport::{
    Code, Connecting, Connector, DialOptions, Fields, Header, Limit, Peer, Request, Stream, Transport,
    TransportConfig, WriteReport,
};
use tokio::net::TcpStream;

use super::Multiplexed;
use crate::{
    ClientOptions, Result,
    counting::Counting,
    wire::{self, SendHeader},
};

/// A caller of the transport with sends to one peer.
#[derive(Clone)]
pub(crate) struct Ours {
    connection: Arc<(Transport, Peer)>,
    code: Code,
    body: Bytes,
    count: u64,
}

impl Ours {
    /// One caller for each connection.
    pub(crate) fn new(options: &ClientOptions, counts_writes: bool) -> Result<Vec<Self>> {
        Self::with(options, counts_writes.then(|| Arc::new(CountingConnector) as _))
    }

    /// The same with another connector than the default one.
    pub(crate) fn with(options: &ClientOptions, connector: Option<Arc<dyn Connector>>) -> Result<Vec<Self>> {
        let mut config = TransportConfig::default();
        let unlimited = Limit { requests: 1 << 20, bytes: 16 << 30 };
        (config.client_limit, config.peer_limit, config.data_limit) = (unlimited, unlimited, unlimited);
        let mut builder = Transport::builder(config);
        if let Some(connector) = connector {
            builder = builder.connector(connector);
        }
        let transport = builder.build()?;
        let caller = |server| Self {
            connection: Arc::new((transport.clone(), Peer::from(server))),
            code: wire::SEND,
            body: wire::body(options),
            count: 0,
        };
        Ok(wire::servers(options).map(caller).collect())
    }
}

impl LoadCaller for Ours {
    async fn call(&mut self) -> Result<()> {
        self.count += 1;
        let (transport, peer) = &*self.connection;
        let request = Request { code: self.code, header: &Numbered(self.count), body: self.body.clone() };
        let completed = transport.call(peer, request, wire::deadline(self.code)).await?;
        if completed.response.code() == Code::SUCCESS { Ok(()) } else { Err("refused".into()) }
    }
}

impl Multiplexed for Ours {
    fn without_response(self) -> Self {
        Self { code: wire::NO_RESPONSE, ..self }
    }
}

/// The header of a send by its number, which is all that a caller keeps while it waits.
struct Numbered(u64);

impl Header for Numbered {
    fn write(&self, fields: &mut Fields<'_>) {
        SendHeader::numbered(self.0).write(fields);
    }
}

/// Connects as the transport's own connector does, and counts the writes.
#[derive(Debug)]
struct CountingConnector;

impl Connector for CountingConnector {
    fn connect<'a>(&'a self, peer: &'a Peer, _: DialOptions) -> Connecting<'a> {
        Box::pin(async move {
            let stream = TcpStream::connect((peer.host(), peer.port())).await?;
            stream.set_nodelay(true)?;
            Ok(Stream::new(Counting(stream), WriteReport::Exact))
        })
    }
}
