//! The ways to reach a peer, at real sockets.

mod loopback;
mod socks5;
#[path = "../support/socks5_proxy.rs"]
mod socks5_proxy;
mod tls;
#[path = "../support/version_1.rs"]
mod version_1;
