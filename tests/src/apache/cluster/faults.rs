//! Faults of a running cluster: killed, restarted, moved and frozen members.

use std::net::Ipv4Addr;

use super::{Cluster, check_broker, check_name_server};
use crate::apache::{
    error::HarnessError,
    node::{NewAddress, Node},
};

/// A process of a cluster. The index is its place in the order in which the processes were started, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Member {
    /// A name server.
    NameServer(usize),
    /// A broker.
    Broker(usize),
}

impl Cluster {
    /// Kills `member` at once, as `kill -9` does.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if the system refuses.
    ///
    /// # Panics
    ///
    /// If the cluster has no such member.
    pub fn kill(&mut self, member: Member) -> Result<(), HarnessError> {
        self.member(member).process().kill()
    }

    /// Shuts `member` down with SIGTERM, and waits for it to exit. A broker leaves the routes at once, and
    /// exits after about 10 seconds.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if it has already exited, or does not exit within a minute.
    ///
    /// # Panics
    ///
    /// If the cluster has no such member.
    pub fn terminate(&mut self, member: Member) -> Result<(), HarnessError> {
        self.member(member).process().terminate()
    }

    /// Starts `member` again on its files and its port, and waits until it responds. A broker may take
    /// another 10 seconds to register; [`create_topic`](Self::create_topic) and [`dump`](Self::dump) wait for
    /// that.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if it does not start.
    ///
    /// # Panics
    ///
    /// If the cluster has no such member.
    pub fn restart(&mut self, member: Member) -> Result<(), HarnessError> {
        self.start_again(member, NewAddress::Same)
    }

    /// Kills `member`, starts it again on its files and another port of `ip`, a loopback address, and waits
    /// until it responds there. A broker may take another 10 seconds to register, as after
    /// [`restart`](Self::restart). Other members continue to use the old address of a name server.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if it does not start.
    ///
    /// # Panics
    ///
    /// If the cluster has no such member.
    pub fn relocate(&mut self, member: Member, ip: Ipv4Addr) -> Result<(), HarnessError> {
        self.start_again(member, NewAddress::AnotherPortOf(ip))
    }

    /// Suspends `member`. The system still accepts connections and bytes for it, but it sends nothing.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if it has exited, or is not suspended within a minute.
    ///
    /// # Panics
    ///
    /// If the cluster has no such member.
    pub fn freeze(&mut self, member: Member) -> Result<(), HarnessError> {
        self.member(member).process().freeze()
    }

    /// Resumes a frozen `member`, which then handles everything that it was sent in the meantime.
    ///
    /// # Errors
    ///
    /// [`HarnessError`] if it has exited.
    ///
    /// # Panics
    ///
    /// If the cluster has no such member.
    pub fn thaw(&mut self, member: Member) -> Result<(), HarnessError> {
        self.member(member).process().thaw()
    }

    fn start_again(&mut self, member: Member, address: NewAddress) -> Result<(), HarnessError> {
        let ready = match member {
            Member::NameServer(_) => check_name_server,
            Member::Broker(_) => check_broker,
        };
        self.member(member).restart(address, ready)
    }

    fn member(&mut self, member: Member) -> &mut Node {
        match member {
            Member::NameServer(place) => &mut self.name_servers[place],
            Member::Broker(place) => &mut self.brokers[place],
        }
    }
}
