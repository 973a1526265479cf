//! Message traces: records of each message's life cycle, in the format that Apache's tools read
//! (`mqadmin queryMsgTraceById`).

mod processing;
mod record;
mod sender;

pub(crate) use self::{
    processing::TracedProcessing,
    record::{SendTrace, TransactionTrace},
    sender::MessageTrace,
};
