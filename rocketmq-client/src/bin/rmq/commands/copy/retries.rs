//! Moves the retries of the groups.
//!
//! `topics` finds the queues of their retry topics, and `transfer` copies the retries of one queue.
//! `arrivals` reads the retry topics of the target, and sets the groups' offsets there. `waiting` copies the
//! retries that wait when the groups move, and `follow` those that come due later.
//!
//! The run that moves the groups copies each retry that a group has not consumed and the target lacks. So
//! does `--follow` at first. It then continues from the offsets of the copy's own group. The offsets of the
//! moved groups stay as they are, so that their services can go back to the source.

mod arrivals;
mod follow;
mod topics;
mod transfer;
mod waiting;

pub(super) use self::waiting::Retries;
