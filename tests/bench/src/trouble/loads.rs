//! The loads: what goes wrong, for how long, and at which rate of sends.

use std::time::Duration;

use self::Affected::{Both, One};

/// The restarts are the last, because they leave a broker whose code is not compiled yet.
pub(super) const LOADS: [TroubleLoad; 14] = [
    load("distant", "healthy brokers answer in 1 and 20 ms", DISTANT, 15.0),
    load("oneslow", "one broker answers in 300 ms", ONE_SLOW, 15.0),
    load("oneslower", "one broker answers in 2 s", Trouble::Delay(One, Duration::from_secs(2)), 15.0),
    load("onefrozen", "one broker is frozen", Trouble::Frozen(One), 20.0),
    load("blackhole", "one broker is a black hole", Trouble::BlackHole, 20.0),
    load("onebusy", "one broker refuses every send", Trouble::Busy, 15.0),
    load("nonamesrv", "there is no name server", Trouble::NoNameServer, 35.0),
    load("bothfrozen", "both brokers are frozen", Trouble::Frozen(Both), 2.5),
    load("bothslow", "both answer in 2.2 s", Trouble::Delay(Both, Duration::from_millis(2_200)), 15.0),
    load("refusing", "a burst; brokers refuse what has waited 200 ms", Trouble::RefusedBurst, 5.0),
    LINK,
    TroubleLoad { name: "fastlink", ..LINK }.with_rate(100),
    load("restarted", "one broker is shut down and started again", Trouble::Restarted, 0.0),
    load("killed", "one broker is killed, and started 10 s later", Trouble::Killed, 10.0),
];
/// Lets the JVMs load and compile the code of a send.
pub(super) const WARM_UP: TroubleLoad = load("warm-up", "", DISTANT, 10.0).with_rate(50);
const LINK: TroubleLoad = TroubleLoad {
    aftermath: Duration::from_secs(45),
    ..load("link", "a burst; the link queues", Trouble::QueuedBurst, 5.0)
};
pub(super) const DISTANT: Trouble = Trouble::Delay(One, Duration::from_millis(20));
pub(super) const ONE_SLOW: Trouble = Trouble::Delay(One, Duration::from_millis(300));
/// The time from the first send to the trouble.
pub(super) const LEAD: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(super) struct TroubleLoad {
    /// Also the name of its topic.
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) trouble: Trouble,
    /// How long the trouble lasts, without the time that a broker takes to stop and start.
    pub(super) duration: Duration,
    /// How long the sends go on after the trouble.
    pub(super) aftermath: Duration,
    /// The sends a second of each sender, outside of a burst.
    pub(super) rate: u32,
}

const fn load(name: &'static str, description: &'static str, trouble: Trouble, seconds: f64) -> TroubleLoad {
    let duration = Duration::from_millis((seconds * 1e3) as u64);
    TroubleLoad { name, description, trouble, duration, aftermath: Duration::from_secs(10), rate: 30 }
}

impl TroubleLoad {
    const fn with_rate(self, rate: u32) -> Self {
        Self { rate, ..self }
    }

    pub(super) fn is_drawn(&self) -> bool {
        self.name == LINK.name
    }

    /// The time from a send that is due at `time` to the next one.
    pub(super) fn interval_at(&self, time: Duration) -> Duration {
        let is_in_burst = self.trouble.is_burst() && (LEAD..LEAD + self.duration).contains(&time);
        let rate = if is_in_burst { self.burst_rate() } else { f64::from(self.rate) };
        // Rounding down would move the first send of each second into the second before.
        Duration::from_nanos((1e9 / rate).ceil() as u64)
    }

    /// The sends a second that both brokers together take from one sender, if the load has a burst.
    pub(super) fn capacity(&self) -> f64 {
        1.5 * f64::from(self.rate)
    }

    fn burst_rate(&self) -> f64 {
        2.5 * f64::from(self.rate)
    }

    /// The sends of a burst that the brokers cannot take before the last one times out.
    pub(super) fn unavoidable_failures(&self) -> f64 {
        if !self.trouble.is_burst() {
            return 0.0;
        }
        let begun = self.burst_rate() * self.duration.as_secs_f64();
        let taken = self.capacity() * (self.duration + SEND_TIMEOUT).as_secs_f64();
        (begun - taken).max(0.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// A round trip takes this long.
    Delay(Affected, Duration),
    Frozen(Affected),
    BlackHole,
    Busy,
    NoNameServer,
    RefusedBurst,
    QueuedBurst,
    Restarted,
    Killed,
}

impl Trouble {
    fn is_burst(self) -> bool {
        matches!(self, Self::RefusedBurst | Self::QueuedBurst)
    }

    pub(super) fn slows_all_brokers(self) -> bool {
        self.is_burst() || matches!(self, Self::Delay(Both, _) | Self::Frozen(Both))
    }
}

/// The number of brokers in trouble, counted from the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Affected {
    One = 1,
    Both = 2,
}

/// The default of both clients.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
