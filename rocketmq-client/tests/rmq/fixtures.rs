//! Ports and files that no other test can use.

use std::{
    fs,
    net::SocketAddr,
    path::Path,
    process,
    sync::atomic::{AtomicU32, Ordering},
};

use tokio::net::TcpSocket;

/// A port that refuses connections as long as the socket exists. That of a closed listener could go to another test.
pub(crate) fn closed_port() -> (TcpSocket, SocketAddr) {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let address = socket.local_addr().expect("it is bound");
    (socket, address)
}

/// An empty folder, which is removed with this value.
pub(crate) struct TempFolder(String);

impl TempFolder {
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = format!("{}/rmq-{}-{number}", env!("CARGO_TARGET_TMPDIR"), process::id());
        // A process that was killed may have had the same id.
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("a writable build folder");
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        Path::new(&self.0)
    }

    /// The path of a file in it.
    pub(crate) fn file(&self, name: &str) -> String {
        format!("{}/{name}", self.0)
    }
}

impl Drop for TempFolder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
