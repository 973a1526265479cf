//! Translates the offsets of groups from the source to a queue of the target.
//!
//! A group continues at the first message that is not provably a copy of one that it has consumed. Copies can
//! repeat or land late, and other messages can lie between them, so the queue is read from its start, once
//! for all groups. Only a range that an [`OffsetSync`] proves to be consecutive copies is passed unread.

#[cfg(test)]
mod tests;

use std::{
    cell::RefCell,
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use rocketmq_client::{AdminError, MessageQueue};

use super::origin::{OffsetSync, Origin};

/// A group's offsets at the source, by the names that an [`Origin`] has for the queues.
pub(super) type Committed = BTreeMap<MessageQueue, i64>;

/// The offset of a message at the target, and what it records.
pub(super) type Entry = (i64, Option<Origin>);

pub(super) trait ReadSource {
    /// The first message that `queue` stores at `offset` or later.
    async fn first_from(&self, queue: &MessageQueue, offset: i64) -> Result<Option<Origin>, AdminError>;
}

pub(super) trait ReadTarget {
    /// The next messages from `offset` on, which grows with each call. Empty at the end of the queue.
    async fn page(&mut self, offset: i64) -> Result<Vec<Entry>, AdminError>;

    /// What the message at `offset` records.
    async fn origin_at(&self, offset: i64) -> Result<Option<Origin>, AdminError>;
}

/// Decides whether a record is about a message of the source, and not of a namesake.
pub(super) struct Originals<S> {
    source: S,
    /// The addresses that the source's brokers are known to have had.
    hosts: RefCell<BTreeSet<SocketAddr>>,
    /// The oldest stored message of each queue that has been looked at.
    oldest: RefCell<BTreeMap<MessageQueue, Option<Origin>>>,
}

impl<S: ReadSource> Originals<S> {
    /// `hosts` are the current addresses of the source's brokers.
    pub(super) const fn new(source: S, hosts: BTreeSet<SocketAddr>) -> Self {
        Self { source, hosts: RefCell::new(hosts), oldest: RefCell::new(BTreeMap::new()) }
    }

    /// Whether `origin` describes a message of the source. Calls may overlap.
    pub(super) async fn include(&self, origin: &Origin) -> Result<bool, AdminError> {
        if !self.oldest.borrow().contains_key(&origin.queue) {
            let oldest = self.source.first_from(&origin.queue, 0).await?;
            self.hosts.borrow_mut().extend(oldest.as_ref().map(|oldest| oldest.host));
            self.oldest.borrow_mut().insert(origin.queue.clone(), oldest);
        }
        let fits_in_time = self.oldest.borrow()[&origin.queue].as_ref().is_none_or(|oldest| {
            match origin.offset.cmp(&oldest.offset) {
                Ordering::Less => origin.stored_ms <= oldest.stored_ms,
                Ordering::Equal => origin.stored_ms == oldest.stored_ms,
                Ordering::Greater => origin.stored_ms >= oldest.stored_ms,
            }
        });
        if fits_in_time && self.hosts.borrow().contains(&origin.host) {
            return Ok(true);
        }
        // The broker may have had another address, or its clock was set back.
        let stored = self.source.first_from(&origin.queue, origin.offset).await?;
        let is_stored = stored.is_some_and(|stored| Origin { sync: origin.sync, ..stored } == *origin);
        self.hosts.borrow_mut().extend(is_stored.then_some(origin.host));
        Ok(is_stored)
    }
}

/// The offset of each of `groups` in a target queue that ends at `end`.
pub(super) async fn translate(
    originals: &Originals<impl ReadSource>,
    target: &mut impl ReadTarget,
    end: i64,
    groups: &[&Committed],
) -> Result<Vec<i64>, AdminError> {
    let mut offsets = vec![end; groups.len()];
    // The groups that have consumed all messages before `next`, with their indexes.
    let mut ahead = Vec::from_iter(groups.iter().copied().enumerate());
    let mut next = 0;
    let mut exhausted = None;
    while next < end && !ahead.is_empty() {
        let mut page = target.page(next).await?;
        page.retain(|(offset, _)| *offset < end);
        for (offset, origin) in &page {
            let mut origin = origin.as_ref().filter(|it| ahead.iter().any(|(_, group)| lead(group, it) >= 0));
            if let Some(claimed) = origin
                && !originals.include(claimed).await?
            {
                origin = None;
            }
            for (index, _) in ahead.extract_if(.., |(_, group)| origin.is_none_or(|it| lead(group, it) < 0)) {
                offsets[index] = *offset;
            }
        }
        let Some((mut last, origin)) = page.pop() else { break };
        if let Some(origin) = origin
            && let Some(sync) = origin.exact_sync(last).filter(|sync| exhausted != Some(*sync))
            && last - sync.target >= MIN_SKIP
            && let Some(least) = ahead.iter().map(|(_, group)| lead(group, &origin)).min()
        {
            let limit = last.saturating_add(least).min(end - 1);
            last = skip(target, sync, last, limit).await?;
            exhausted = (limit - last >= MIN_SKIP).then_some(sync);
        }
        next = last + 1;
    }
    Ok(offsets)
}

/// How many messages the group has consumed after the original. Negative if it has not consumed that one.
fn lead(group: &Committed, origin: &Origin) -> i64 {
    group.get(&origin.queue).map_or(-1, |committed| committed.saturating_sub(origin.offset).saturating_sub(1))
}

/// Returns an offset from `last` to `limit` up to which the copies are consecutive, as they are from `sync`
/// to `last`. The steps grow with the range that is known, so a short one costs few reads.
async fn skip(
    target: &impl ReadTarget,
    sync: OffsetSync,
    mut last: i64,
    limit: i64,
) -> Result<i64, AdminError> {
    let mut step = last - sync.target;
    loop {
        step = step.min(limit - last);
        if step < MIN_SKIP {
            return Ok(last);
        }
        let probed = last + step;
        if target.origin_at(probed).await?.and_then(|origin| origin.exact_sync(probed)) == Some(sync) {
            (last, step) = (probed, step.saturating_mul(2));
        } else {
            step /= 2;
        }
    }
}

/// A shorter range is read in one round trip anyway, with eight pages of 32 messages in flight.
const MIN_SKIP: i64 = 256;
