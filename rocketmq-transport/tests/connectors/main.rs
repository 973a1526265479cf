//! The TCP, TLS and SOCKS5 connectors, over real sockets.

mod loopback;
mod socks5;
mod tls;
#[path = "../support/version_1.rs"]
mod version_1;
