//! Looks for the copy of the next message that a group has to consume in each queue of the source.
//!
//! Counts alone can hide a gap, since repeats and other messages count too. A copy proceeds in order, so a
//! gap that comes from its start or from expiry at the target always includes that next message.
//!
//! The copy lies at or after the group's offset at the target. The translation has usually read it already.
//! Otherwise all queues are searched from these offsets, in steps that double.

use std::{cell::RefCell, collections::BTreeMap, mem, ops::Range};

use futures_util::future::try_join_all;
use rocketmq_client::{Admin, AdminError, MessageQueue};
use tokio::sync::Semaphore;

use super::{
    origin::Origin,
    progress::Reader,
    readers::{SourceReader, TargetReader},
    translation::{Entry, Originals, ReadTarget as _},
};

/// The stable name of a source queue, and an offset in it.
pub(super) type Place = (MessageQueue, i64);

/// The originals of one topic whose copies are needed.
pub(super) struct NextMessages<'a> {
    originals: &'a Originals<SourceReader<'a>>,
    source: SourceReader<'a>,
    target: &'a Admin,
    /// Limits the queues that are read at the same time.
    permits: &'a Semaphore,
    wanted: RefCell<BTreeMap<Place, Search>>,
}

enum Search {
    /// With the records that name the original, but may come from a namesake of the source.
    Open(Vec<Origin>),
    Found,
}

impl<'a> NextMessages<'a> {
    pub(super) fn new(
        originals: &'a Originals<SourceReader<'a>>,
        source: SourceReader<'a>,
        target: &'a Admin,
        permits: &'a Semaphore,
        readers: &[Reader<'_>],
    ) -> Self {
        let places = readers.iter().flat_map(|reader| &reader.waiting);
        let wanted =
            places.map(|(queue, waiting)| ((queue.clone(), waiting.start), Search::Open(Vec::new())));
        Self { originals, source, target, permits, wanted: RefCell::new(wanted.collect()) }
    }

    /// Notes the wanted copies among `entries` of the target.
    pub(super) fn inspect(&self, entries: &[Entry]) {
        let mut wanted = self.wanted.borrow_mut();
        for origin in entries.iter().filter_map(|(_, origin)| origin.as_ref()) {
            if let Some(Search::Open(records)) = wanted.get_mut(&(origin.queue.clone(), origin.offset)) {
                records.push(origin.clone());
            }
        }
    }

    /// A next message of `reader` whose copy the target lacks. `ranges` are the parts of the target's queues
    /// that the group will read.
    pub(super) async fn find_missing(
        &self,
        reader: &Reader<'_>,
        mut ranges: Vec<(MessageQueue, Range<i64>)>,
    ) -> Result<Option<Place>, AdminError> {
        let places = try_join_all(reader.waiting.iter().map(|(queue, waiting)| self.next_in(queue, waiting)));
        let mut missing = Vec::from_iter(places.await?.into_iter().flatten());
        let mut step = FIRST_STEP;
        while !missing.is_empty() && ranges.iter().any(|(_, left)| !left.is_empty()) {
            try_join_all(ranges.iter_mut().map(|(queue, left)| self.search(queue, left, step))).await?;
            step = step.saturating_mul(2);
            for place in mem::take(&mut missing) {
                missing.extend((!self.is_found(&place).await?).then_some(place));
            }
        }
        Ok(missing.into_iter().next())
    }

    /// The first message among the `waiting` offsets of `queue`, if its copy still has to be searched for.
    async fn next_in(&self, queue: &MessageQueue, waiting: &Range<i64>) -> Result<Option<Place>, AdminError> {
        let _permit = self.permits.acquire().await;
        if self.is_found(&(queue.clone(), waiting.start)).await? {
            return Ok(None);
        }
        // An offset need not have a message.
        let offset = self.source.first_recorded(queue, waiting.start).await?;
        let Some(offset) = offset.filter(|offset| waiting.contains(offset)) else { return Ok(None) };
        let place = (queue.clone(), offset);
        self.wanted.borrow_mut().entry(place.clone()).or_insert(Search::Open(Vec::new()));
        Ok((!self.is_found(&place).await?).then_some(place))
    }

    async fn is_found(&self, place: &Place) -> Result<bool, AdminError> {
        let records = match self.wanted.borrow_mut().get_mut(place) {
            Some(Search::Open(records)) => mem::take(records),
            Some(Search::Found) => return Ok(true),
            None => return Ok(false),
        };
        for record in records {
            if self.originals.include(&record).await? {
                self.wanted.borrow_mut().insert(place.clone(), Search::Found);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Inspects the first `step` of the offsets that are `left` in `queue`, and removes them.
    async fn search(&self, queue: &MessageQueue, left: &mut Range<i64>, step: i64) -> Result<(), AdminError> {
        let _permit = self.permits.acquire().await;
        let until = left.start.saturating_add(step).min(left.end);
        let range = [(queue.clone(), left.start..until)];
        let inspect = |entries: &[Entry]| self.inspect(entries);
        let mut reader = TargetReader::new(self.target, &range, &inspect);
        while left.start < until {
            left.start = reader.page(left.start).await?.last().map_or(left.end, |(last, _)| last + 1);
        }
        Ok(())
    }
}

/// One page.
const FIRST_STEP: i64 = 32;
