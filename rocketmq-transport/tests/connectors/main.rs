//! The TCP, TLS and SOCKS5 connectors, over real sockets.

mod loopback;
mod socks5;
#[path = "../support/socks5_proxy.rs"]
mod socks5_proxy;
mod tls;
#[path = "../support/version_1.rs"]
mod version_1;
