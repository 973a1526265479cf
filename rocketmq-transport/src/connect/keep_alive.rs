//! TCP keep-alive.

use std::{io, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// TCP keep-alive settings. The operating system probes idle connections to detect that the peer's host has
/// gone away.
///
/// Load balancers commonly drop an idle connection after 50 to 60 s (HAProxy, AWS, nginx), 4 minutes (Azure)
/// or 350 s (AWS network load balancers).
///
/// With the defaults, a connection is closed after two minutes without a sign of life from the peer's host.
/// On Linux, it is also closed if sent data remains unacknowledged for that long (`TCP_USER_TIMEOUT`).
///
/// If the system refuses an option or its value, connections are made without it, and each connector logs one
/// warning about it.
///
/// # Examples
///
/// ```
/// use std::time::Duration;
/// use rocketmq_transport::{KeepAlive, TcpConnector};
///
/// let mut keep_alive = KeepAlive::default();
/// keep_alive.idle = Duration::from_secs(30);
/// let connector = TcpConnector::new().keep_alive(Some(keep_alive));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeepAlive {
    /// How long a connection is idle before its first probe. Default 60 s, and at least 1 s.
    pub idle: Duration,
    /// The time between two probes. Default 15 s, and at least 1 s.
    pub interval: Duration,
    /// The number of unanswered probes after which the connection is closed. Default 4.
    pub probes: u32,
}

impl Default for KeepAlive {
    fn default() -> Self {
        Self { idle: Duration::from_secs(60), interval: Duration::from_secs(15), probes: 4 }
    }
}

impl KeepAlive {
    /// Sets the socket options on `stream` and passes each option's name and result to `report`. A rejected
    /// option does not prevent the others from being set.
    pub(super) fn apply(self, stream: &TcpStream, report: impl Fn(&'static str, io::Result<()>)) {
        let socket = SockRef::from(stream);
        let times = TcpKeepalive::new().with_time(self.idle).with_interval(self.interval);
        let result = socket.set_tcp_keepalive(&times);
        // The number of probes can only be set together with the times.
        #[cfg(any(target_os = "linux", target_os = "android", target_os = "macos", windows))]
        if result.is_ok() {
            report("TCP_KEEPCNT", socket.set_tcp_keepalive(&times.with_retries(self.probes)));
        }
        report("SO_KEEPALIVE", result);
        #[cfg(any(target_os = "linux", target_os = "android"))]
        {
            let limit = self.idle.saturating_add(self.interval.saturating_mul(self.probes));
            report("TCP_USER_TIMEOUT", socket.set_tcp_user_timeout(Some(limit)));
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_socket_has_the_options() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        KeepAlive::default().apply(&stream, |option, result| result.expect(option));
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(60));
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), Duration::from_secs(15));
        assert_eq!(socket.tcp_keepalive_retries().unwrap(), 4);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(Duration::from_mins(2)));
    }
}
