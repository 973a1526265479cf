//! Ports and files that no other test can use.

use std::net::SocketAddr;

use tempfile::TempDir;
use tokio::net::TcpSocket;

/// A port that refuses connections as long as the socket exists. That of a closed listener could go to
/// another test.
pub(crate) fn closed_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let address = socket.local_addr().expect("it is bound");
    (socket, address)
}

/// The path of a file in `folder`, as text for a command line.
pub(crate) fn file_in(folder: &TempDir, name: &str) -> String {
    folder.path().join(name).display().to_string()
}
