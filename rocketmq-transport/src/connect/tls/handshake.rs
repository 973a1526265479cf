//! The TLS handshake.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use rustls::{ClientConnection, ProtocolVersion, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{error::failed_handshake, files::LoadedTls, stream::EncryptedStream};
use crate::{
    core::deadline::RequestDeadline,
    error::tls::TlsError,
    io::stream::{Io, Stream, WriteReport},
};

/// Encrypts `stream`. `name` is the name that the certificate of the server must have. The caller enforces
/// the `deadline` of the dial.
pub(super) async fn shake_hands(
    stream: Stream,
    tls: &LoadedTls,
    name: ServerName<'static>,
    deadline: RequestDeadline,
) -> Result<Stream, TlsError> {
    let remote = stream.remote;
    let encrypted = match stream.io {
        Io::Tcp(io) => encrypt(io, tls, name, deadline).await,
        Io::Other(io) => encrypt(io, tls, name, deadline).await,
    };
    let encrypted = encrypted.map_err(|error| failed_handshake(&error, remote))?;
    Ok(Stream { remote, ..encrypted })
}

async fn encrypt<IO>(
    io: IO,
    tls: &LoadedTls,
    name: ServerName<'static>,
    deadline: RequestDeadline,
) -> io::Result<Stream>
where
    IO: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let requests = tls.client_certificate.requests();
    let connector = TlsConnector::from(tls.config.clone());
    let began = Instant::now();
    let mut stream = connector.connect(name, io).await?;
    // The server's verdict takes about a round trip, estimated from the handshake's duration. It may never
    // arrive, so stop waiting before the dial would time out.
    let limit = (began.elapsed() + MAX_CHECK).min(deadline.remaining(Instant::now()) / 2);
    let (_, connection) = stream.get_ref();
    // With TLS 1.3, the server checks the client certificate after the client has finished its handshake.
    if connection.protocol_version() == Some(ProtocolVersion::TLSv1_3)
        && tls.client_certificate.requests() > requests
        && let Ok(refused) = timeout(limit, poll_fn(|cx| poll_accepted(&mut stream, cx))).await
    {
        refused?;
    }
    // Keep rustls's buffer small, because requests in it cannot be withdrawn. By default it accepts 64 KiB
    // while the socket is full.
    stream.get_mut().1.set_buffer_limit(Some(MAX_BUFFERED));
    Ok(Stream::new(EncryptedStream(stream), WriteReport::Offered))
}

/// Waits until the server rejects the client certificate, or signals acceptance by sending a session ticket.
fn poll_accepted<IO>(stream: &mut TlsStream<IO>, cx: &mut Context<'_>) -> Poll<io::Result<()>>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let (io, connection) = stream.get_mut();
    while connection.tls13_tickets_received() == 0 {
        let mut buffer = [0; 4_096];
        let mut read = ReadBuf::new(&mut buffer);
        ready!(Pin::new(&mut *io).poll_read(cx, &mut read))?;
        if read.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        receive(connection, read.filled())?;
    }
    Poll::Ready(Ok(()))
}

fn receive(connection: &mut ClientConnection, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        connection.read_tls(&mut bytes)?;
        // After a `close_notify`, rustls takes no more bytes.
        if connection.process_new_packets().map_err(io::Error::other)?.peer_has_closed() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

/// The time allowed for the server to check the client certificate. Servers without session tickets never
/// signal success.
const MAX_CHECK: Duration = Duration::from_millis(200);
/// How many encrypted bytes may wait for the socket: one full record.
const MAX_BUFFERED: usize = 16 << 10;
