//! The SOCKS5 handshake, which turns a proxy connection into a tunnel to the peer.

use std::net::IpAddr;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_socks::{Error, TargetAddr, tcp::Socks5Stream};

use super::{error::Socks5Error, proxy::Socks5Proxy};
use crate::io::{
    peer::Peer,
    stream::{Io, Stream},
};

/// Asks `proxy`, to which `stream` is connected, for a connection to `peer`.
pub(super) async fn open_tunnel(
    stream: Stream,
    proxy: &Socks5Proxy,
    peer: &Peer,
) -> Result<Stream, Socks5Error> {
    // Keep the stream's variant, so that a tunnel over TCP costs no more than plain TCP.
    let io = match stream.io {
        Io::Tcp(io) => connect(io, proxy, peer).await.map(Io::Tcp),
        Io::Other(io) => connect(io, proxy, peer).await.map(Io::Other),
    };
    let io = io.map_err(|error| Socks5Error::new(proxy.peer(), &error, proxy.secrets().is_some()))?;
    Ok(Stream { io, ..stream })
}

async fn connect<IO>(io: IO, proxy: &Socks5Proxy, peer: &Peer) -> Result<IO, Error>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let target = match peer.host().parse::<IpAddr>() {
        Ok(address) => TargetAddr::Ip((address, peer.port()).into()),
        Err(_) => TargetAddr::Domain(peer.host().into(), peer.port()),
    };
    let connected = match proxy.secrets() {
        Some(secrets) => {
            let user = &secrets.user;
            let password = &secrets.password;
            Socks5Stream::connect_with_password_and_socket(io, target, user, password).await?
        }
        None => Socks5Stream::connect_with_socket(io, target).await?,
    };
    Ok(connected.into_inner())
}
