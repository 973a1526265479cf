//! The loads: what goes wrong, for how long, and at which rate of sends.

use std::time::Duration;

use self::Affected::{Both, One};

/// The restarts are the last, because they leave a broker whose code is not compiled yet.
pub(super) const LOADS: [TroubleLoad; 17] = [
    load("distant", "healthy brokers respond in 1 and 20 ms", DISTANT, 15.0),
    load("oneslow", "one broker responds in 300 ms", ONE_SLOW, 15.0),
    load("oneslower", "one broker responds in 2 s", Trouble::Delay(One, Duration::from_secs(2)), 15.0),
    load("onefrozen", "one broker is frozen", Trouble::Frozen(One), 20.0),
    load("blackhole", "one broker is a black hole", Trouble::BlackHole, 20.0),
    load("onebusy", "one broker refuses every send", Trouble::Busy, 15.0),
    load("nonamesrv", "there is no name server", Trouble::NoNameServer, 35.0),
    load("bothfrozen", "both brokers are frozen", Trouble::Frozen(Both), 2.5),
    load("bothslow", "both respond in 2.2 s", Trouble::Delay(Both, Duration::from_millis(2_200)), 15.0),
    REFUSING,
    LINK,
    TroubleLoad { name: "fastlink", ..LINK }.with_rate(100),
    KEYS,
    PERMITS,
    LARGE,
    load("restarted", "one broker is shut down and started again", Trouble::Restarted, 0.0),
    load("killed", "one broker is killed, and started 10 s later", Trouble::Killed, 10.0),
];
/// Lets the JVMs load and compile the code of a send.
pub(super) const WARM_UP: TroubleLoad = load("warm-up", "", DISTANT, 10.0).with_rate(50);
const LINK: TroubleLoad = TroubleLoad {
    after_trouble: Duration::from_secs(45),
    ..load("link", "a burst; the link queues", Trouble::QueuedBurst, 5.0)
};
const REFUSING: TroubleLoad = TroubleLoad {
    // Longer than the limit for its recovery, so that a sender which does not recover misses that limit.
    after_trouble: Duration::from_secs(15),
    ..load("refusing", "a burst; brokers refuse what has waited 200 ms", Trouble::RefusedBurst, 5.0)
};
const KEYS: TroubleLoad = TroubleLoad {
    rate: 100,
    keys: 64,
    ..load(
        "keys",
        "both respond in 1 s; we submit with 64 keys",
        Trouble::Delay(Both, Duration::from_secs(1)),
        4.0,
    )
};
const PERMITS: TroubleLoad = TroubleLoad {
    max_in_flight: 16,
    overload: Some(Overload { rate: 120.0, capacity: 80.0 }),
    ..load(
        "permits",
        "120 sends/s; both respond in 200 ms; we allow 16 in flight",
        Trouble::Delay(Both, Duration::from_millis(200)),
        20.0,
    )
};
const LARGE: TroubleLoad = TroubleLoad {
    rate: 1,
    body_bytes: 500_000,
    overload: Some(Overload { rate: 6.0, capacity: 4.0 }),
    after_trouble: Duration::from_secs(15),
    ..load("large", "six bodies of 500 kB a second; the link takes four", Trouble::QueuedBurst, 20.0)
};
const DISTANT: Trouble = Trouble::Delay(One, Duration::from_millis(20));
const ONE_SLOW: Trouble = Trouble::Delay(One, Duration::from_millis(300));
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
    pub(super) after_trouble: Duration,
    /// The sends a second of each sender, outside of a burst.
    pub(super) rate: u32,
    pub(super) body_bytes: usize,
    /// The sharding keys with which one loop of ours submits. With 0, each send has a task.
    pub(super) keys: usize,
    /// The limit of our producer. 0 means none.
    pub(super) max_in_flight: u64,
    /// Set if the trouble is an overload that lasts far longer than the timeout.
    pub(super) overload: Option<Overload>,
}

/// In sends a second, for each sender.
#[derive(Clone, Copy, Debug)]
pub(super) struct Overload {
    rate: f64,
    capacity: f64,
}

const fn load(name: &'static str, description: &'static str, trouble: Trouble, seconds: f64) -> TroubleLoad {
    let duration = Duration::from_millis((seconds * 1e3) as u64);
    TroubleLoad {
        name,
        description,
        trouble,
        duration,
        after_trouble: Duration::from_secs(10),
        rate: 30,
        body_bytes: 1_024,
        keys: 0,
        max_in_flight: 0,
        overload: None,
    }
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
        let is_in_burst = self.exceeds_capacity() && (LEAD..LEAD + self.duration).contains(&time);
        let rate = if is_in_burst { self.burst_rate() } else { f64::from(self.rate) };
        // Rounding down would move the first send of each second into the second before.
        Duration::from_nanos((1e9 / rate).ceil() as u64)
    }

    /// The sends a second that both brokers together take from one sender, if the load has a burst.
    pub(super) fn capacity(&self) -> f64 {
        self.overload.map_or(1.5 * f64::from(self.rate), |overload| overload.capacity)
    }

    fn burst_rate(&self) -> f64 {
        self.overload.map_or(2.5 * f64::from(self.rate), |overload| overload.rate)
    }

    fn exceeds_capacity(&self) -> bool {
        self.trouble.is_burst() || self.overload.is_some()
    }

    /// The seconds in which the spare capacity serves the sends that still wait when the trouble ends.
    pub(super) fn drain_seconds(&self) -> f64 {
        if !self.exceeds_capacity() {
            return 0.0;
        }
        let excess = (self.burst_rate() - self.capacity()) * self.duration.as_secs_f64();
        (excess - self.unavoidable_failures()) / (self.capacity() - f64::from(self.rate))
    }

    /// The sends of a burst that the brokers cannot take before the last one times out.
    fn unavoidable_failures(&self) -> f64 {
        if !self.exceeds_capacity() {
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
