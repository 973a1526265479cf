//! The period of `--from` and `--until`.

use std::time::SystemTime;

use super::args::PeriodArgs;
use crate::{error::CommandError, input::time::OffsetPoint};

/// `None` is an open end.
pub(super) struct Period {
    pub(super) from: Option<SystemTime>,
    pub(super) until: Option<SystemTime>,
}

impl Period {
    pub(super) fn new(PeriodArgs { from, until }: PeriodArgs) -> Result<Self, CommandError> {
        let (from, until) = match (from, until) {
            (OffsetPoint::Earliest, OffsetPoint::Latest) => (None, None),
            (OffsetPoint::Earliest, OffsetPoint::Time(until)) => (None, Some(until)),
            (OffsetPoint::Time(from), OffsetPoint::Latest) => (Some(from), None),
            (OffsetPoint::Time(from), OffsetPoint::Time(until)) if from < until => (Some(from), Some(until)),
            _ => return Err(CommandError::usage("--from must be before --until")),
        };
        Ok(Self { from, until })
    }
}
