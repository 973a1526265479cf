//! A client whose requests a test can hold or change on their way to the real servers.

use std::{fmt, io, sync::Arc};

use rocketmq_client::Client;
use rocketmq_tests::apache::Cluster;
use rocketmq_transport::{Connecting, Connector, DialOptions, Peer, Stream, WriteReport};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
    net::TcpStream,
};

/// A client that passes the header of each request through `hook`. Later requests of the connection wait for
/// it.
pub(crate) fn relayed_client<H, F>(cluster: &Cluster, hook: H) -> Client
where
    H: Fn(Value) -> F + Send + Sync + 'static,
    F: Future<Output = Value> + Send + 'static,
{
    let builder = Client::builder().namesrv(&cluster.namesrv().to_string());
    builder.connector(Arc::new(Relay(Arc::new(hook)))).build().expect("the settings are valid")
}

/// A client to which brokers do not tell the settings of a topic, as for an account without `GET` on it.
pub(crate) fn client_without_topic_settings(cluster: &Cluster) -> Client {
    const GET_TOPIC_CONFIG: i32 = 351;
    const UNKNOWN_REQUEST: i32 = 9_999;
    relayed_client(cluster, async |mut header: Value| {
        if header["code"] == GET_TOPIC_CONFIG {
            header["code"] = UNKNOWN_REQUEST.into();
        }
        header
    })
}

struct Relay<H>(Arc<H>);

impl<H, F> Connector for Relay<H>
where
    H: Fn(Value) -> F + Send + Sync + 'static,
    F: Future<Output = Value> + Send + 'static,
{
    fn connect<'a>(&'a self, peer: &'a Peer, _: DialOptions) -> Connecting<'a> {
        Box::pin(async move {
            let server = TcpStream::connect(peer.as_str()).await?;
            server.set_nodelay(true)?;
            let (near, far) = tokio::io::duplex(64 << 10);
            tokio::spawn(forward(far, server, Arc::clone(&self.0)));
            Ok(Stream::new(near, WriteReport::Exact))
        })
    }
}

impl<H> fmt::Debug for Relay<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Relay")
    }
}

/// Ends when either side closes.
async fn forward<F: Future<Output = Value>>(
    client: DuplexStream,
    mut server: TcpStream,
    hook: Arc<impl Fn(Value) -> F>,
) -> io::Result<()> {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (tokio::io::split(client), server.split());
    let requests = async {
        loop {
            // The first byte of the header's length is its encoding, which is 0 for JSON.
            let (length, header_length) = (from_client.read_u32().await?, from_client.read_u32().await?);
            let mut frame = vec![0; length as usize - 4];
            from_client.read_exact(&mut frame).await?;
            let (header, body) = frame.split_at(header_length as usize);
            let header = hook(serde_json::from_slice(header)?).await.to_string();
            let [length, header_length] = [4 + header.len() + body.len(), header.len()]
                .map(|length| u32::try_from(length).expect("frames are short").to_be_bytes());
            to_server.write_all(&[&length, &header_length, header.as_bytes(), body].concat()).await?;
        }
    };
    tokio::select! {
        ended = requests => ended,
        ended = tokio::io::copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}
