//! Makes a consumer wait while its reading would take messages from another member of its group.
//!
//! 1. Each consumer describes how it reads a topic in a `Reading`, which its running info contains.
//! 2. The consumer's main task runs a [`survey`], which asks the other members for theirs through a broker.
//! 3. The survey closes a topic's [`gate`] while there is a conflict, and the tasks that request messages
//!    wait there.
//!
//! A consumer that no member could make wait, such as a group member without a filter, asks nobody.

pub(crate) mod gate;
pub(crate) mod requests;
pub(crate) mod survey;
#[cfg(feature = "cli")]
pub(crate) mod visit;
