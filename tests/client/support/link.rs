//! A link with a delay and a limited bandwidth, in front of any connector.

use std::{
    io,
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_transport::{Connecting, Connector, DialOptions, Peer, Stream, WriteReport};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split},
    sync::{Notify, mpsc},
    time::{Instant, sleep_until},
};

/// A simulated link. Its connections share each direction's bandwidth, and take turns as TCP connections do.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    inner: Arc<dyn Connector>,
    round_trip: Duration,
    /// Upstream (to the servers) and downstream.
    directions: [Arc<Direction>; 2],
    /// How many bytes a socket accepts before the link has sent them.
    socket_bytes: usize,
    cut: Arc<Notify>,
    silence: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Direction {
    /// `None` means no limit.
    bytes_per_second: Mutex<Option<u32>>,
    /// When the bytes accepted so far will have been transmitted.
    free_at: Mutex<Option<Instant>>,
    /// Until then, the receiver does not read.
    paused_until: Mutex<Option<Instant>>,
}

impl Link {
    pub(crate) fn new(inner: impl Connector + 'static, round_trip: Duration) -> Self {
        Self {
            inner: Arc::new(inner),
            round_trip,
            directions: Default::default(),
            socket_bytes: 1 << 20,
            cut: Arc::default(),
            silence: Arc::default(),
        }
    }

    /// Gives each socket a buffer of `socket_bytes` instead of 1 MiB. With a small buffer, a saturated link
    /// blocks the client's writes.
    pub(crate) fn with_socket_buffer(self, socket_bytes: usize) -> Self {
        Self { socket_bytes, ..self }
    }

    /// Limits each direction from now on.
    pub(crate) fn set_bandwidth(&self, bytes_per_second: u32) {
        for direction in &self.directions {
            *direction.bytes_per_second.lock().expect("no panic") = Some(bytes_per_second);
        }
    }

    /// Limits only the direction to the servers.
    pub(crate) fn set_upstream(&self, bytes_per_second: u32) {
        *self.directions[0].bytes_per_second.lock().expect("no panic") = Some(bytes_per_second);
    }

    /// Closes all connections.
    pub(crate) fn cut(&self) {
        self.cut.notify_waiters();
    }

    /// Stops forwarding on all open connections without closing them, as a firewall does that has forgotten
    /// them.
    pub(crate) fn silence(&self) {
        self.silence.notify_waiters();
    }

    /// Makes the servers stop reading for `time`, as a suspended process does. They still accept connections.
    ///
    /// A server's socket takes as many bytes as the client's. The client's socket sends the rest one round
    /// trip after the pause. As with TCP, that rest is lost if a response first finds the client's socket
    /// closed.
    pub(crate) fn pause(&self, time: Duration) {
        *self.directions[0].paused_until.lock().expect("no panic") = Some(Instant::now() + time);
    }

    /// Forwards one direction of a connection until it ends. `is_reset` is shared by both directions.
    async fn forward(
        &self,
        direction: &Direction,
        is_reset: &AtomicBool,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (sender, mut on_the_way) = mpsc::unbounded_channel();
        let read = async move {
            // A chunk is taken from the socket before it is transmitted, so a large chunk would effectively
            // enlarge a small buffer.
            let mut buffer = vec![0; CHUNK_BYTES.min(self.socket_bytes.div_ceil(8))];
            let mut unread = 0;
            while let Ok(read @ 1..) = from.read(&mut buffer).await {
                let left_at = direction.transmit(read);
                let arrives_at = left_at + self.round_trip / 2;
                let resumes_at =
                    direction.paused_until.lock().expect("no panic").filter(|at| *at > arrives_at);
                drop(sender.send((resumes_at.unwrap_or(arrives_at), buffer[..read].to_vec())));
                if let Some(resumes_at) = resumes_at {
                    unread += read;
                    if unread >= self.socket_bytes {
                        sleep_until(resumes_at + self.round_trip + Duration::from_millis(1)).await;
                        if is_reset.load(Relaxed) {
                            break;
                        }
                    }
                }
                // Timers count in milliseconds, so a connection may be that far ahead.
                if left_at > Instant::now() + Duration::from_millis(2) {
                    sleep_until(left_at - Duration::from_millis(1)).await;
                }
            }
        };
        let write = async {
            while let Some((due, bytes)) = on_the_way.recv().await {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                to.write_all(&bytes).await.inspect_err(|_| is_reset.store(true, Relaxed))?;
            }
            to.shutdown().await
        };
        tokio::join!(read, write).1
    }
}

impl Direction {
    /// Queues `bytes` more bytes, and returns the instant at which they will have been transmitted.
    fn transmit(&self, bytes: usize) -> Instant {
        let now = Instant::now();
        let Some(rate) = *self.bytes_per_second.lock().expect("no panic") else { return now };
        let mut free_at = self.free_at.lock().expect("no panic");
        let time = Duration::from_secs_f64(bytes as f64 / f64::from(rate));
        let begins_at = free_at.map_or(now, |free_at| free_at.max(now));
        *free_at.insert(begins_at + time)
    }
}

impl Connector for Link {
    fn connect<'a>(&'a self, peer: &'a Peer, options: DialOptions) -> Connecting<'a> {
        Box::pin(async move {
            let server = self.inner.connect(peer, options).await?;
            let (near, far) = duplex(self.socket_bytes);
            let link = self.clone();
            tokio::spawn(async move {
                let (from_client, to_client) = split(far);
                let (from_server, to_server) = split(server);
                let is_reset = AtomicBool::new(false);
                let requests = link.forward(&link.directions[0], &is_reset, from_client, to_server);
                let responses = link.forward(&link.directions[1], &is_reset, from_server, to_client);
                // Pinned here, so that a silent connection keeps its streams open.
                let forwarding = pin!(async { tokio::join!(requests, responses) });
                tokio::select! {
                    _ = forwarding => {}
                    () = link.cut.notified() => {}
                    () = link.silence.notified() => link.cut.notified().await,
                }
            });
            Ok(Stream::new(near, WriteReport::Exact))
        })
    }
}

const CHUNK_BYTES: usize = 16 << 10;
