//! The follow-up work after a request's state transition: updating the write queue (lane) and pending table,
//! and releasing resources outside the lock.

use std::{task::Waker, time::Duration};

use tokio::time::Instant;

use super::frame::Frame;
use crate::core::budget::{Permit, PermitBatch};

/// What a transition requires of the lane and the table that hold the record.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Nothing.
    None,
    /// The frame is being offered to the socket. The writer applies the event after its poll.
    Postponed,
    /// The frame was withdrawn, and no byte of it reaches the socket: remove the record from lane and table.
    Withdrawn,
    /// The request succeeded: remove the record from the table.
    Succeeded,
    /// The request failed and expects no response: remove the record from the table.
    Failed,
    /// The request failed and its response may still arrive: the record stays in the table as a tombstone.
    /// `written` is when the last byte of its frame was accepted.
    Tombstone { written: Option<Instant> },
    /// The response arrived this long after the request had ended: remove the record from the table.
    Late { by: Duration },
}

/// A finished request's resources. Drop this value outside any lock to release them in field order.
///
/// The permit is released before the caller is woken, so that the caller finds the capacity available.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Deferred {
    pub(super) frame: Option<Frame>,
    pub(super) permit: Option<Permit>,
    pub(super) waker: Option<Waker>,
}

impl Deferred {
    /// Moves the permit into `batch`, to be returned with others under one lock.
    #[inline]
    pub(crate) fn move_permit(&mut self, batch: &mut PermitBatch) {
        if let Some(permit) = self.permit.take() {
            batch.add(permit);
        }
    }
}

impl Drop for Deferred {
    #[inline]
    fn drop(&mut self) {
        self.frame = None;
        self.permit = None;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}
