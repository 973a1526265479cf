//! The queues of a topic at one broker.

/// A topic's queue ids at one broker. Never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum QueueNumbers {
    /// All ids below this count.
    Below(u32),
    /// The ids of a static topic, whose other queues are at other brokers.
    Listed(Box<[u32]>),
}

impl QueueNumbers {
    pub(super) fn len(&self) -> u32 {
        match self {
            Self::Below(count) => *count,
            Self::Listed(numbers) => u32::try_from(numbers.len()).unwrap_or(u32::MAX),
        }
    }

    /// The number at `index`, which is less than [`len`](Self::len).
    pub(super) fn at(&self, index: u32) -> u32 {
        match self {
            Self::Below(_) => index,
            Self::Listed(numbers) => numbers[index as usize],
        }
    }

    pub(super) fn contains(&self, number: u32) -> bool {
        match self {
            Self::Below(count) => number < *count,
            Self::Listed(numbers) => numbers.contains(&number),
        }
    }
}
