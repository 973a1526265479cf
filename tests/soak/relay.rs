//! The network between the services and a broker.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    runtime::{Builder, Runtime},
};

/// Forwards connections. Dropping it closes them, and new ones are refused.
pub(crate) struct Relay {
    _runtime: Runtime,
    /// The bytes that still pass in each [`Direction`].
    left: Arc<[AtomicUsize; 2]>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Direction {
    Requests,
    Responses,
}

impl Relay {
    /// The port of the broker at another loopback address, where no outgoing connection takes it while the relay is closed.
    pub(crate) fn address(broker: SocketAddr) -> SocketAddr {
        (Ipv4Addr::new(127, 0, 0, 2), broker.port()).into()
    }

    pub(crate) fn open(broker: SocketAddr) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().build()?;
        let listener = runtime.block_on(TcpListener::bind(Self::address(broker)))?;
        let left = Arc::new([usize::MAX; 2].map(AtomicUsize::new));
        let shared = Arc::clone(&left);
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(connect(client, broker, Arc::clone(&shared)));
            }
        });
        Ok(Self { _runtime: runtime, left })
    }

    /// Discards everything in `direction` after `bytes` more.
    pub(crate) fn cut(&self, direction: Direction, bytes: usize) {
        self.left[direction as usize].store(bytes, Relaxed);
    }
}

async fn connect(mut client: TcpStream, broker: SocketAddr, left: Arc<[AtomicUsize; 2]>) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker).await?;
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    let ((requests, to_client), (responses, to_broker)) = (client.split(), broker.split());
    tokio::try_join!(forward(requests, to_broker, &left[0]), forward(responses, to_client, &left[1]))
        .map(drop)
}

async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, left: &AtomicUsize) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let read = from.read(&mut buffer).await?;
        if read == 0 {
            return to.shutdown().await;
        }
        let allowed = left.update(Relaxed, Relaxed, |left| left.saturating_sub(read));
        to.write_all(&buffer[..read.min(allowed)]).await?;
    }
}
