//! Two brokers, the relays of each sender, and the trouble that they make.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    thread,
    time::Duration,
};

use rocketmq_tests::{
    apache::{BrokerSpec, Cluster, ClusterSpec, Dumped, Member},
    relay::Relay,
};
use rustix::process::{Pid, Signal, kill_process};

use super::{
    filters::{Passage, RouteFilter, SendFilter},
    loads::{Affected, Trouble, TroubleLoad},
    sender::SENDERS,
};
use crate::{Result, wire::TOPIC_QUEUES};

/// If only one is in trouble, it is the first.
pub(super) const BROKERS: [&str; 2] = ["broker-a", "broker-b"];

pub(super) fn start_cluster() -> Result<Cluster> {
    Ok(Cluster::start(ClusterSpec {
        brokers: BROKERS.map(BrokerSpec::new).into(),
        ..ClusterSpec::default()
    })?)
}

/// The cluster with the topic and the relays of one load.
pub(super) struct Stage<'a> {
    pub(super) load: TroubleLoad,
    cluster: &'a mut Cluster,
    /// By broker and sender. They keep their counts while a relay is closed.
    filters: [[Arc<SendFilter>; SENDERS.len()]; BROKERS.len()],
    broker_relays: [Vec<Relay>; BROKERS.len()],
    namesrv_relays: Vec<Relay>,
}

impl<'a> Stage<'a> {
    pub(super) fn open(cluster: &'a mut Cluster, load: TroubleLoad) -> Result<Self> {
        cluster.create_topic(load.name, TOPIC_QUEUES)?;
        let interval = Duration::from_secs_f64(BROKERS.len() as f64 / load.capacity());
        let passage = if load.trouble == Trouble::RefusedBurst {
            Passage::Refusing(interval)
        } else if load.trouble == Trouble::QueuedBurst {
            Passage::Queueing(interval)
        } else {
            Passage::Free
        };
        let filters = BROKERS.map(|_| SENDERS.map(|_| Arc::new(SendFilter::new(passage))));
        let mut stage =
            Self { load, cluster, filters, broker_relays: Default::default(), namesrv_relays: Vec::new() };
        stage.open_namesrv_relays()?;
        (0..BROKERS.len()).try_for_each(|broker| stage.open_broker_relays(broker))?;
        Ok(stage)
    }

    pub(super) fn namesrv(&self, sender: usize) -> SocketAddr {
        (RELAY_IPS[sender], self.cluster.namesrv().port()).into()
    }

    /// The requests for one message that have reached the sender's relays.
    pub(super) fn requests(&self, sender: usize, number: usize) -> u32 {
        self.filters.iter().map(|of_broker| of_broker[sender].requests(number)).sum()
    }

    /// Closes the relays to the brokers, and reads all stored messages.
    pub(super) fn read_back(&mut self) -> Result<Vec<Dumped>> {
        self.broker_relays.iter_mut().for_each(Vec::clear);
        Ok(self.cluster.dump(self.load.name)?)
    }

    /// Returns when the trouble is over.
    pub(super) fn cause_trouble(&mut self) -> Result<()> {
        self.begin_trouble()?;
        thread::sleep(self.load.duration);
        self.end_trouble()
    }

    fn begin_trouble(&mut self) -> Result<()> {
        match self.load.trouble {
            Trouble::Delay(affected, round_trip) => self.set_round_trip(affected, round_trip),
            Trouble::Frozen(affected) => self.signal(affected, Signal::STOP)?,
            Trouble::BlackHole => self.set_passage(Passage::Lost),
            Trouble::Busy => self.set_passage(Passage::Busy),
            Trouble::NoNameServer => self.namesrv_relays.clear(),
            // The senders make this trouble, and the capacity applies all the time.
            Trouble::RefusedBurst | Trouble::QueuedBurst => {}
            Trouble::Restarted => {
                self.cluster.terminate(Member::Broker(0))?;
                // An open relay would accept the connections that a dead broker refuses.
                self.broker_relays[0].clear();
            }
            Trouble::Killed => {
                self.cluster.kill(Member::Broker(0))?;
                self.broker_relays[0].clear();
            }
        }
        Ok(())
    }

    fn end_trouble(&mut self) -> Result<()> {
        match self.load.trouble {
            Trouble::Delay(affected, _) => self.set_round_trip(affected, ROUND_TRIP),
            Trouble::Frozen(affected) => self.signal(affected, Signal::CONT)?,
            Trouble::BlackHole | Trouble::Busy => self.set_passage(Passage::Free),
            Trouble::NoNameServer => self.open_namesrv_relays()?,
            Trouble::RefusedBurst | Trouble::QueuedBurst => {}
            Trouble::Restarted | Trouble::Killed => {
                self.cluster.restart(Member::Broker(0))?;
                self.open_broker_relays(0)?;
            }
        }
        Ok(())
    }

    /// [`Cluster::freeze`] waits for each broker in turn, which can stretch a short freeze beyond a send's
    /// timeout.
    fn signal(&self, affected: Affected, signal: Signal) -> Result<()> {
        for &id in &self.cluster.process_ids()[..affected as usize] {
            kill_process(Pid::from_raw(id.try_into()?).ok_or("a broker has no process id")?, signal)?;
        }
        Ok(())
    }

    fn set_round_trip(&self, affected: Affected, round_trip: Duration) {
        for relay in self.broker_relays[..affected as usize].iter().flatten() {
            relay.set_round_trip(round_trip);
        }
    }

    fn set_passage(&self, passage: Passage) {
        self.filters[0].iter().for_each(|filter| filter.set(passage));
    }

    fn open_namesrv_relays(&mut self) -> Result<()> {
        for ip in RELAY_IPS {
            let relay =
                Relay::open_filtered(ip, self.cluster.namesrv(), ROUND_TRIP, Arc::new(RouteFilter(ip)))?;
            self.namesrv_relays.push(relay);
        }
        Ok(())
    }

    fn open_broker_relays(&mut self, broker: usize) -> Result<()> {
        let address = self.cluster.brokers()[broker];
        for (ip, filter) in RELAY_IPS.into_iter().zip(self.filters[broker].clone()) {
            self.broker_relays[broker].push(Relay::open_filtered(ip, address, ROUND_TRIP, filter)?);
        }
        Ok(())
    }
}

/// Where the relays of each sender listen.
const RELAY_IPS: [Ipv4Addr; SENDERS.len()] =
    [Ipv4Addr::new(127, 0, 0, 3), Ipv4Addr::new(127, 0, 0, 4), Ipv4Addr::new(127, 0, 0, 5)];
/// That of a healthy server.
const ROUND_TRIP: Duration = Duration::from_millis(1);
