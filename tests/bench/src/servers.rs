//! The running server. There is one at a time, which comparisons and sections share.

use std::net::SocketAddr;

use crate::{
    Result,
    broker::Broker,
    comparison::{Comparison, Part},
    messages::STORED,
    program::ServerProcess,
    server::Backend,
    wire::{TOPIC, TOPIC_QUEUES},
};

#[derive(Default)]
pub(crate) struct Servers(Option<(Backend, Server)>);

pub(crate) enum Server {
    Own(ServerProcess),
    Apache(Box<Broker>),
}

impl Servers {
    /// The server of a comparison, with the messages that it needs.
    pub(crate) fn prepare(&mut self, comparison: &Comparison) -> Result<&Server> {
        let is_full = match &self.0 {
            Some((Backend::Apache, Server::Apache(broker))) => broker.stored_bytes()? > MAX_STORED_BYTES,
            _ => false,
        };
        // A broker processes the acks of POP consumers a minute later, which would show in the latencies.
        if is_full || comparison.part == Part::Receipts {
            self.stop();
        }
        let backend = comparison.backend();
        let is_new = self.0.as_ref().is_none_or(|(running, _)| *running != backend);
        let server = self.get(backend)?;
        if matches!(comparison.part, Part::Consumers | Part::PinnedConsumers)
            || backend == Backend::Relayed && is_new
        {
            server.broker()?.fill(TOPIC, TOPIC_QUEUES, STORED)?;
        }
        if let Part::Network(scenario) = comparison.part {
            server.broker()?.set_scenario(scenario)?;
        }
        Ok(server)
    }

    /// Returns the running server, or starts one if it is not the right one.
    pub(crate) fn get(&mut self, backend: Backend) -> Result<&Server> {
        let server = match self.0.take().filter(|(running, _)| *running == backend) {
            Some((_, server)) => server,
            None if matches!(backend, Backend::Apache | Backend::Stored | Backend::Relayed) => {
                eprintln!("  starting a broker");
                Server::Apache(Box::new(Broker::start(backend)?))
            }
            None => Server::Own(ServerProcess::start(backend)?),
        };
        Ok(&self.0.insert((backend, server)).1)
    }

    pub(crate) fn stop(&mut self) {
        self.0 = None;
    }
}

impl Server {
    /// The address of the server, or those of the name server and of the broker.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        match self {
            Self::Own(process) => process.addresses.clone(),
            Self::Apache(broker) => broker.addresses(),
        }
    }

    pub(crate) fn broker(&self) -> Result<&Broker> {
        match self {
            Self::Own(_) => Err("this needs Apache's broker".into()),
            Self::Apache(broker) => Ok(broker),
        }
    }
}

/// A broker that producers have filled beyond this is replaced before the next comparison.
const MAX_STORED_BYTES: u64 = 7 << 30;
