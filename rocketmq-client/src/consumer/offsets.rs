//! Start positions and offset storage for consumers.
//!
//! | part | contains |
//! |---|---|
//! | [`position`] | the positions that an application can specify, and their resolution to offsets |
//! | [`start`] | the start rule for a queue without a committed offset |
//! | [`search`] | the search for the first new message after a queue has lost messages |
//! | [`store`] | the committed offsets: at masters and replicas, or in a file |
//! | [`stranded`] | the recovery of retries that only another kind of consumer reads |

pub(super) mod position;
pub(super) mod search;
pub(super) mod start;
pub(super) mod store;
pub(super) mod stranded;
