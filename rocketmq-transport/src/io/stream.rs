//! A connection's byte stream, and its read and write halves.

use std::{
    fmt, io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};

/// An open byte stream to a peer: TCP, or any other type that reads and writes.
pub struct Stream {
    pub(crate) io: Io,
    pub(crate) remote: Option<SocketAddr>,
    pub(crate) write_report: WriteReport,
}

/// Whether a stream's writes report exactly how many bytes may reach the peer. This determines a request's
/// [`Certainty`](crate::Certainty) if the connection closes in the middle of its frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteReport {
    /// Bytes that a write has not reported as accepted are never sent: plain TCP, in-memory pipes.
    Exact,
    /// A write may have sent more bytes than it reported, as with a layer that encrypts or buffers. All
    /// offered bytes count as accepted, and one write offers at most 16 KiB.
    Offered,
}

impl Stream {
    /// Wraps any I/O type, such as an in-memory pipe.
    pub fn new(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, write_report: WriteReport) -> Self {
        Self { io: Io::Other(Box::new(io)), remote: None, write_report }
    }

    /// Splits the stream for the reader and writer tasks. Dropping the write half of a TCP stream closes that
    /// direction. Any other stream is closed when both halves are dropped.
    pub(crate) fn into_halves(self) -> (ReadHalf, WriteHalf) {
        match self.io {
            Io::Tcp(stream) => {
                let (read, write) = stream.into_split();
                (ReadHalf::Tcp(read), WriteHalf::Tcp(write))
            }
            Io::Other(stream) => {
                let (read, write) = tokio::io::split(stream);
                (ReadHalf::Other(read), WriteHalf::Other(write))
            }
        }
    }
}

/// Lets other protocols use a stream that a connector has opened.
impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().io {
            Io::Tcp(stream) => Pin::new(stream).poll_read(context, buffer),
            Io::Other(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

/// Lets other protocols use a stream that a connector has opened.
impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().io {
            Io::Tcp(stream) => Pin::new(stream).poll_write(context, bytes),
            Io::Other(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().io {
            Io::Tcp(stream) => Pin::new(stream).poll_flush(context),
            Io::Other(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().io {
            Io::Tcp(stream) => Pin::new(stream).poll_shutdown(context),
            Io::Other(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Self { remote: stream.peer_addr().ok(), io: Io::Tcp(stream), write_report: WriteReport::Exact }
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream")
            .field("remote", &self.remote)
            .field("write_report", &self.write_report)
            .finish_non_exhaustive()
    }
}

/// TCP has its own variant to avoid virtual calls.
pub(crate) enum Io {
    Tcp(TcpStream),
    Other(Box<dyn Duplex>),
}

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// The direction from the peer.
pub(crate) enum ReadHalf {
    Tcp(OwnedReadHalf),
    Other(tokio::io::ReadHalf<Box<dyn Duplex>>),
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(half) => Pin::new(half).poll_read(context, buffer),
            Self::Other(half) => Pin::new(half).poll_read(context, buffer),
        }
    }
}

/// The direction to the peer.
pub(crate) enum WriteHalf {
    Tcp(OwnedWriteHalf),
    Other(tokio::io::WriteHalf<Box<dyn Duplex>>),
}

impl AsyncWrite for WriteHalf {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(half) => Pin::new(half).poll_write(context, bytes),
            Self::Other(half) => Pin::new(half).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(half) => Pin::new(half).poll_write_vectored(context, slices),
            Self::Other(half) => Pin::new(half).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Tcp(half) => half.is_write_vectored(),
            Self::Other(half) => half.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(half) => Pin::new(half).poll_flush(context),
            Self::Other(half) => Pin::new(half).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(half) => Pin::new(half).poll_shutdown(context),
            Self::Other(half) => Pin::new(half).poll_shutdown(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt, DuplexStream},
        net::TcpListener,
    };

    use super::*;

    /// Sends bytes in both directions and closes them. `far` is the peer's end.
    async fn check_both_directions(stream: Stream, mut far: impl AsyncRead + AsyncWrite + Unpin) {
        let (mut read, mut write) = stream.into_halves();
        assert!(write.is_write_vectored());
        let written = write.write_vectored(&[IoSlice::new(b"ab"), IoSlice::new(b"c")]).await.unwrap();
        assert_eq!(written, 3);
        write.write_all(b"d").await.unwrap();
        write.flush().await.unwrap();
        write.shutdown().await.unwrap();
        let mut received = Vec::new();
        far.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"abcd");

        far.write_all(b"still here").await.unwrap();
        far.shutdown().await.unwrap();
        let mut received = String::new();
        read.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "still here");
    }

    async fn tcp_pair() -> (Stream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near.into(), listener.accept().await.unwrap().0)
    }

    fn pipe() -> (Stream, DuplexStream) {
        let (near, far) = tokio::io::duplex(64);
        (Stream::new(near, WriteReport::Exact), far)
    }

    #[tokio::test]
    async fn a_tcp_stream_reads_after_its_write_half_was_shut_down() {
        let (near, far) = tcp_pair().await;
        assert_eq!(near.remote, Some(far.local_addr().unwrap()));
        check_both_directions(near, far).await;
    }

    #[tokio::test]
    async fn an_in_memory_pipe_reads_after_its_write_half_was_shut_down() {
        let (near, far) = pipe();
        check_both_directions(near, far).await;
    }

    #[tokio::test]
    async fn the_peer_sees_the_end_when_both_halves_are_dropped() {
        let (near, mut far) = pipe();
        drop(near.into_halves());
        assert_eq!(far.read(&mut [0]).await.unwrap(), 0);
        let (near, mut far) = tcp_pair().await;
        drop(near.into_halves());
        assert_eq!(far.read(&mut [0]).await.unwrap(), 0);
    }
}
