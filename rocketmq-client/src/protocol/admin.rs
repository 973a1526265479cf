//! Operations on the cluster, its topics and its index of messages.

pub(crate) mod cluster_info;
pub(crate) mod create_topic;
pub(crate) mod query;
pub(crate) mod topic_list;
