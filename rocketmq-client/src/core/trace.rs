//! The trace topic: what has become of each message, as the tools of Apache RocketMQ read it (`mqadmin queryMsgTraceById`).

mod processing;
mod record;
mod sender;

pub(crate) use self::{
    processing::TracedProcessing,
    record::{SendTrace, TransactionTrace},
    sender::MessageTrace,
};
