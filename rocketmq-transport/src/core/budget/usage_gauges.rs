//! Reports admission usage through `metrics` gauges.

use metrics::{Gauge, Unit, describe_gauge, gauge};

use super::{account::Account, limits::Cost};

/// Tracks outstanding permits by class. The gauges are updated outside any lock, because the recorder is user
/// code.
#[derive(Debug, Default)]
pub(super) struct UsageGauges([ClassGauges; 4]);

#[derive(Debug)]
struct ClassGauges {
    requests: Gauge,
    bytes: Gauge,
}

impl UsageGauges {
    /// Registers the gauges with the current recorder.
    pub(super) fn registered() -> Self {
        describe_gauge!(REQUESTS, Unit::Count, "Admitted requests that have not ended");
        describe_gauge!(BYTES, Unit::Bytes, "Bytes that are charged to the admission limits");
        Self(CLASSES.map(|class| ClassGauges {
            requests: gauge!(REQUESTS, "class" => class),
            bytes: gauge!(BYTES, "class" => class),
        }))
    }

    pub(super) fn taken(&self, account: Account, cost: Cost) {
        let ClassGauges { requests, bytes } = self.of(account);
        requests.increment(cost.requests as f64);
        bytes.increment(cost.bytes as f64);
    }

    pub(super) fn returned(&self, account: Account, cost: Cost) {
        let ClassGauges { requests, bytes } = self.of(account);
        requests.decrement(cost.requests as f64);
        bytes.decrement(cost.bytes as f64);
    }

    const fn of(&self, account: Account) -> &ClassGauges {
        &self.0[match account {
            Account::Leaf(leaf) => leaf.class as usize,
            Account::Client => RETAINED,
        }]
    }
}

impl Default for ClassGauges {
    fn default() -> Self {
        Self { requests: Gauge::noop(), bytes: Gauge::noop() }
    }
}

const REQUESTS: &str = "rocketmq.transport.admitted.requests";
const BYTES: &str = "rocketmq.transport.admitted.bytes";
/// The classes in the order of their discriminants, and then what is retained outside of requests.
const CLASSES: [&str; 4] = ["control", "data", "long_poll", "retained"];
const RETAINED: usize = 3;
