//! Further loads, which only a `GroupConsumer` and Java's listener of the same order run.

use std::time::Duration;

use super::{
    QUEUES,
    row::{BATCHES, FAILING, Kind, LEAD_TIME, ORDERED_BATCHES, PLAIN, Row, SLOW_BATCHES},
    servers::{Shape, Topic},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variant {
    Batches,
    OrderedBatches,
    /// Ordered batches whose handlers take time, like writes to a database.
    SlowBatches,
    Compressed,
    SlowBroker,
    Proxy,
    Failures,
}

impl Variant {
    /// In the order in which they run. Failures are last, because their retries leave work at the brokers.
    pub(super) const ALL: [Self; 7] = [
        Self::Batches,
        Self::OrderedBatches,
        Self::SlowBatches,
        Self::Compressed,
        Self::SlowBroker,
        Self::Proxy,
        Self::Failures,
    ];

    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Batches => "`run_batches`",
            Self::OrderedBatches => "`run_batches`, ordered",
            Self::SlowBatches => "ordered batches, 20 ms",
            Self::Compressed => "compressed bodies",
            Self::SlowBroker => "one slow broker",
            Self::Proxy => "the proxy",
            Self::Failures => "2 % of failures",
        }
    }

    pub(super) fn row(self) -> Row {
        Row { kind: Kind::Group, is_ordered: matches!(self, Self::OrderedBatches | Self::SlowBatches) }
    }

    pub(super) const fn handler(self) -> &'static str {
        match self {
            Self::Batches => BATCHES,
            Self::OrderedBatches => ORDERED_BATCHES,
            Self::SlowBatches => SLOW_BATCHES,
            Self::Compressed | Self::SlowBroker | Self::Proxy => PLAIN,
            Self::Failures => FAILING,
        }
    }

    /// How long a consumer runs before it is measured.
    pub(super) const fn lead_time(self) -> Duration {
        match self {
            // A new consumer pauses once behind the proxy, which would dominate a run of one second.
            Self::Proxy => Duration::from_secs(2),
            _ => LEAD_TIME,
        }
    }

    pub(super) const fn topic(self) -> Topic {
        let narrow = Topic::new(Shape::Backlog, QUEUES[0]);
        match self {
            Self::Batches | Self::Proxy | Self::Failures => narrow,
            Self::OrderedBatches | Self::SlowBatches => Topic::new(Shape::Backlog, QUEUES[2]),
            Self::Compressed => Topic::COMPRESSED,
            Self::SlowBroker => Topic { is_half_read: true, ..narrow },
        }
    }
}
