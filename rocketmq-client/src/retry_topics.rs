//! The retry topics of consumer groups, as consumers, `Admin` and `rmq` all see them.
//!
//! | part | contains |
//! |---|---|
//! | [`topic`] | the retry topics of a group, and the rule for whose retries they hold |
//! | [`stranded`] | the retries of a group that wait in one queue |
//! | [`recovery`] | the move of such retries to the retry topic that the group reads |

pub(crate) mod recovery;
pub(crate) mod stranded;
pub(crate) mod topic;
