//! Servers with faults.

use std::{io, net::SocketAddr, sync::Arc};

use tokio::net::TcpListener;

use super::{listener::incoming, responder::FaultyResponder, script::FaultScript, stream::Abort};
use crate::{
    core::failure::CloseCause,
    io::stream::{Stream, WriteReport},
    server::{Handler, Server, ServerConfig, serve_stream},
};

impl Server {
    /// As [`bind`](Self::bind), with the faults of `script`.
    ///
    /// # Errors
    ///
    /// As [`bind`](Self::bind).
    ///
    /// # Cancel safety
    ///
    /// As [`bind`](Self::bind).
    pub async fn bind_with_faults(
        address: SocketAddr,
        handler: Arc<impl Handler>,
        config: ServerConfig,
        script: FaultScript,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let local_addr = listener.local_addr()?;
        let incoming = incoming(listener, local_addr, script.clone());
        Ok(Self::start(local_addr, incoming, Arc::new(FaultyResponder { handler, script }), config))
    }
}

/// As [`serve`](crate::serve), with the faults of `script`, over any stream that can be reset.
///
/// # Cancel safety
///
/// As [`serve`](crate::serve).
pub async fn serve(
    stream: impl Abort,
    remote: SocketAddr,
    handler: Arc<impl Handler>,
    config: ServerConfig,
    script: FaultScript,
) -> CloseCause {
    let stream = Stream::new(script.wrap(stream), WriteReport::Exact);
    serve_stream(stream, remote, Arc::new(FaultyResponder { handler, script }), config).await
}
