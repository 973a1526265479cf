//! Relays that record the requests of a client on their way to a cluster.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use bytes::BytesMut;
use rocketmq_tests::apache::Cluster;
use rocketmq_transport::{Command, FrameLimits, decode_frame};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

/// Relays in front of a cluster's name server and broker. They run until the runtime shuts down.
pub(super) struct Recorder {
    pub(super) namesrv: String,
    /// The broker's address as JSON, and the relay address that replaces it in routes.
    addresses: [String; 2],
    requests: Mutex<Vec<Command>>,
}

impl Recorder {
    pub(super) async fn start(cluster: &Cluster) -> io::Result<Arc<Self>> {
        let (namesrv, broker) =
            (TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?);
        let recorder = Arc::new(Self {
            namesrv: namesrv.local_addr()?.to_string(),
            addresses: [cluster.brokers()[0], broker.local_addr()?].map(|address| format!("\"{address}\"")),
            requests: Mutex::default(),
        });
        for (listener, server) in [(namesrv, cluster.namesrv()), (broker, cluster.brokers()[0])] {
            let recorder = recorder.clone();
            tokio::spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(recorder.clone().relay(client, server));
                }
            });
        }
        Ok(recorder)
    }

    /// The requests with one of these codes so far.
    pub(super) fn requests(&self, has_code: impl Fn(i32) -> bool) -> Vec<Command> {
        self.requests
            .lock()
            .expect("no panic")
            .iter()
            .filter(|request| has_code(request.code().0))
            .cloned()
            .collect()
    }

    async fn relay(self: Arc<Self>, client: TcpStream, server: SocketAddr) -> io::Result<()> {
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = TcpStream::connect(server).await?.into_split();
        let up = copy(from_client, to_server, |command, _| {
            self.requests.lock().expect("no panic").extend((!command.is_response()).then_some(command));
        });
        let down = copy(from_server, to_client, |command, frame| {
            if let Ok(body) = str::from_utf8(command.body()) {
                frame.truncate(frame.len() - body.len());
                frame.extend(body.replace(&self.addresses[0], &self.addresses[1]).bytes());
            }
        });
        let (up, down) = tokio::join!(up, down);
        up.and(down)
    }
}

/// Copies frames. `visit` may change the bytes after their length.
async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    visit: impl Fn(Command, &mut Vec<u8>),
) -> io::Result<()> {
    let with_length = |frame: &[u8]| [&(frame.len() as u32).to_be_bytes(), frame].concat();
    loop {
        let mut frame = vec![0; from.read_u32().await? as usize];
        from.read_exact(&mut frame).await?;
        let decoded = decode_frame(&mut BytesMut::from(&with_length(&frame)[..]), &FrameLimits::default());
        visit(decoded.expect("a valid frame").expect("a whole frame"), &mut frame);
        to.write_all(&with_length(&frame)).await?;
    }
}
