//! The groups of failures and of warnings in one order: first the one that concerns most requests or messages.

use std::cmp::Reverse;

use serde::Serialize;
use serde_json::{Value, json};

use super::{
    analysis::{Analysis, LogSummary},
    explanation::Explanation,
    party::Party,
    warning_groups::WarningGroup,
};

pub(super) enum Finding<'a> {
    Failures(Box<Explanation<'a>>),
    Warnings(&'a WarningGroup),
}

/// The last object of `--output json`.
#[derive(Serialize)]
pub(super) struct Conclusion {
    #[serde(flatten)]
    summary: LogSummary,
    findings: Vec<Value>,
}

impl<'a> Finding<'a> {
    /// Of two findings of the same size, that of failures comes first, since it says where the time went.
    pub(super) fn ranked(analysis: &'a Analysis, summary: &'a LogSummary) -> Vec<Self> {
        let failures = analysis.groups.iter().map(|group| Self::Failures(Box::new(Explanation::new(group))));
        let mut all = Vec::from_iter(failures.chain(summary.warnings.iter().map(Self::Warnings)));
        all.sort_by_key(|finding| Reverse(finding.size()));
        all
    }

    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Failures(group) => group.count,
            Self::Warnings(group) => group.size(),
        }
    }

    pub(super) fn party(&self) -> Party {
        match self {
            Self::Failures(group) => group.cause.party,
            Self::Warnings(group) => group.party,
        }
    }

    pub(super) fn title(&self) -> String {
        match self {
            Self::Failures(group) => group.title(),
            Self::Warnings(group) => group.title(),
        }
    }

    fn to_json(&self) -> Value {
        let (finding, broker, group) = match self {
            Self::Failures(it) => (it.cause.id, it.broker.or(it.peer), None),
            Self::Warnings(it) => (it.warning, it.broker.as_deref(), it.group.as_deref()),
        };
        json!({ "finding": finding, "party": self.party(), "broker": broker, "group": group, "affected": self.size() })
    }
}

impl Conclusion {
    pub(super) fn new(analysis: &Analysis) -> Self {
        let summary = analysis.summary();
        let findings = Finding::ranked(analysis, &summary).iter().map(Finding::to_json).collect();
        Self { summary, findings }
    }
}
