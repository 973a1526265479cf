//! What the tests share: clusters, tools, traffic and audits.

pub(crate) mod applications;
pub(crate) mod audit;
pub(crate) mod consumer_cases;
pub(crate) mod consumer_log;
pub(crate) mod explain;
pub(crate) mod group_run;
mod harness;
pub(crate) mod mqadmin;
pub(crate) mod relay;
pub(crate) mod rmq;
pub(crate) mod setup;
pub(crate) mod traffic;
pub(crate) mod workload;
