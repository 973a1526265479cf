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
    /// Like [`bind`](Self::bind), but injects the faults in `script`.
    ///
    /// Requires the `fault-script` feature.
    ///
    /// # Errors
    ///
    /// Same as [`bind`](Self::bind).
    ///
    /// # Cancel safety
    ///
    /// Same as [`bind`](Self::bind).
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

/// Like [`serve`](crate::serve), but injects the faults in `script`. Accepts any stream that can be reset.
///
/// Requires the `fault-script` feature.
///
/// # Cancel safety
///
/// Same as [`serve`](crate::serve).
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
