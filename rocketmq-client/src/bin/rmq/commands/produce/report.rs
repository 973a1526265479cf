//! The report while messages are sent: counts, and the lines that are not written yet.
//!
//! Workers only add to it. Writing is left to one [`Printer`](printer::Printer), since a terminal or pipe
//! that accepts nothing must not block the threads that carry requests and responses.

mod buffer;
pub(super) mod event;
pub(super) mod in_flight;
pub(super) mod printer;
pub(super) mod stats;
pub(super) mod summary;

pub(super) use self::buffer::ReportBuffer;
