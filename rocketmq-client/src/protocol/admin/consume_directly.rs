//! An admin request that makes one group member process a message. The request body is the stored record.

use serde::{Deserialize, Serialize};

use crate::protocol::json::JsonBody;

/// The body of the response (`ConsumeMessageDirectlyResult`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ConsumedDirectly {
    pub(crate) consume_result: ConsumeResult,
    pub(crate) order: bool,
    pub(crate) auto_commit: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remark: Option<String>,
    #[serde(rename = "spentTimeMills")]
    pub(crate) elapsed_ms: u64,
}

impl JsonBody for ConsumedDirectly {}

/// The processing result (`CMResult`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConsumeResult {
    #[serde(rename = "CR_SUCCESS")]
    Success,
    #[serde(rename = "CR_LATER")]
    Later,
    #[serde(rename = "CR_THROW_EXCEPTION")]
    Exception,
}
