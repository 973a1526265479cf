//! A server that accepts TLS.

use std::io;

use rocketmq_transport::{
    Peer,
    test_support::{Authority, Issued, ScriptedPeer, TlsServer, steady_clock},
};
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpStream},
};
use tokio_rustls::server::TlsStream;

pub(crate) struct Server {
    listener: TcpListener,
    tls: TlsServer,
}

impl Server {
    /// A server with a certificate for `localhost`.
    pub(crate) async fn start(authority: &Authority) -> Self {
        Self::with(&authority.issue(&["localhost"]), None).await
    }

    /// A server with this certificate. With an authority, clients need a certificate issued by it.
    pub(crate) async fn with(issued: &Issued, clients: Option<&Authority>) -> Self {
        steady_clock();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        Self { listener, tls: TlsServer::new(issued, clients) }
    }

    pub(crate) fn peer(&self) -> Peer {
        let address = self.listener.local_addr().expect("it listens");
        format!("localhost:{}", address.port()).parse().expect("an address")
    }

    /// Accepts a connection, and reads its first bytes.
    pub(crate) async fn accept_plain(&self) -> TcpStream {
        let (mut stream, _) = self.listener.accept().await.expect("a connection");
        let read = stream.read(&mut [0; 4_096]).await.expect("a request");
        assert!(read > 0);
        stream
    }

    /// Accepts a connection and completes its handshake.
    pub(crate) async fn accept(&self) -> io::Result<ScriptedPeer<TlsStream<TcpStream>>> {
        let (stream, _) = self.listener.accept().await?;
        Ok(ScriptedPeer::at(self.peer(), self.tls.accept(stream).await?))
    }
}
