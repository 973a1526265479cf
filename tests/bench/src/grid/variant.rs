//! Further loads, which only a `GroupConsumer` and Java's listener of the same order run.

use super::{
    QUEUES,
    row::{BATCHES, FAILING, Kind, ORDERED_BATCHES, PLAIN, Row},
    servers::{Shape, Topic},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variant {
    Batches,
    OrderedBatches,
    Compressed,
    SlowBroker,
    Proxy,
    Failures,
}

impl Variant {
    /// In the order in which they run. Failures are last, because their retries leave work at the brokers.
    pub(super) const ALL: [Self; 6] = [
        Self::Batches,
        Self::OrderedBatches,
        Self::Compressed,
        Self::SlowBroker,
        Self::Proxy,
        Self::Failures,
    ];

    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Batches => "`run_batches`",
            Self::OrderedBatches => "`run_batches`, ordered",
            Self::Compressed => "compressed bodies",
            Self::SlowBroker => "one slow broker",
            Self::Proxy => "the proxy",
            Self::Failures => "2 % of failures",
        }
    }

    pub(super) fn row(self) -> Row {
        Row { kind: Kind::Group, is_ordered: self == Self::OrderedBatches }
    }

    pub(super) const fn handler(self) -> &'static str {
        match self {
            Self::Batches => BATCHES,
            Self::OrderedBatches => ORDERED_BATCHES,
            Self::Compressed | Self::SlowBroker | Self::Proxy => PLAIN,
            Self::Failures => FAILING,
        }
    }

    pub(super) const fn topic(self) -> Topic {
        let narrow = Topic::new(Shape::Backlog, QUEUES[0]);
        match self {
            Self::Batches | Self::Proxy | Self::Failures => narrow,
            Self::OrderedBatches => Topic::new(Shape::Backlog, QUEUES[2]),
            Self::Compressed => Topic::COMPRESSED,
            Self::SlowBroker => Topic { is_half_read: true, ..narrow },
        }
    }
}
