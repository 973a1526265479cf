//! A listening socket that a script can close and open again.

use std::{
    io,
    net::SocketAddr,
    task::{Context, Poll, ready},
};

use tokio::net::TcpListener;

use super::script::FaultScript;
use crate::{
    io::stream::{Stream, WriteReport},
    server::Incoming,
};

/// The connections of `listener`, with the faults of `script`. While the script refuses connections the
/// socket is closed, and another process may take its port. Afterwards the server listens on `address` again.
pub(super) fn incoming(
    listener: TcpListener,
    address: SocketAddr,
    script: FaultScript,
) -> impl FnMut(&mut Context<'_>) -> Poll<Incoming> + Send {
    let mut listener = Some(listener);
    move |context| {
        if script.refuses(context.waker()) {
            listener = None;
            return Poll::Pending;
        }
        let open = match listener.take() {
            Some(open) => open,
            None => listen(address)?,
        };
        let (stream, remote) = ready!(listener.insert(open).poll_accept(context))?;
        // Ignore the error: if this fails, so does the first read, whose error is handled.
        let _ = stream.set_nodelay(true);
        Poll::Ready(Ok((Stream::new(script.wrap(stream), WriteReport::Exact), remote)))
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}
