//! The servers of the grid, for runs by hand.

use std::{io, time::Duration};

use super::servers::GridServers;
use crate::Result;

/// Stores all backlogs, prints the addresses of the name server and of the proxy, and serves until standard
/// input ends. Each line of it sets the round trip to the brokers, in milliseconds.
pub(crate) fn serve() -> Result<()> {
    let servers = GridServers::start(|_| true)?;
    let proxy = servers.start_proxy()?;
    println!("{} {}", servers.namesrv(), proxy.address());
    for line in io::stdin().lines() {
        // A typo must not cost the backlogs.
        match line?.trim().parse() {
            Ok(millis) => servers.set_round_trip(Duration::from_millis(millis)),
            Err(_) => eprintln!("bench: give a round trip in milliseconds, such as 50"),
        }
    }
    Ok(())
}
