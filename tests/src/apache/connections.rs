//! Lists this machine's TCP connections.

use std::{collections::BTreeSet, fs, net::SocketAddr};

/// Returns the ports of the clients that have an established connection to `server`, which must run on this
/// machine.
#[must_use]
pub fn connections_to(server: SocketAddr) -> BTreeSet<u16> {
    // Java uses IPv6 sockets for all addresses, if the system has them. Otherwise the second file does not
    // exist.
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    let rows = tables.iter().flat_map(|table| table.lines());
    rows.filter_map(|row| {
        let mut columns = row.split_whitespace().skip(1);
        let (local, remote) = (port(columns.next()?)?, port(columns.next()?)?);
        (local == server.port() && columns.next()? == ESTABLISHED).then_some(remote)
    })
    .collect()
}

/// The port of an address such as `0100007F:1F90`.
fn port(address: &str) -> Option<u16> {
    u16::from_str_radix(address.rsplit_once(':')?.1, 16).ok()
}

/// `TCP_ESTABLISHED` of Linux.
const ESTABLISHED: &str = "01";

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_counts_from_its_start_to_its_end() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let Ok(listener) = TcpListener::bind(address) else { continue };
            let server = listener.local_addr().unwrap();
            assert_eq!(connections_to(server), BTreeSet::new());
            let client = TcpStream::connect(server).unwrap();
            let expected = BTreeSet::from([client.local_addr().unwrap().port()]);
            assert_eq!(connections_to(server), expected);
            drop(client);
            assert_eq!(connections_to(server), BTreeSet::new());
        }
    }
}
