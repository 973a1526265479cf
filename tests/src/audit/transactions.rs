//! A transaction of the soak, and whether the store agrees with its decision.

use super::Finding;

#[derive(Debug)]
pub(super) struct Transaction {
    /// The decision in the application's database.
    pub(super) is_committed: bool,
    pub(super) handling: Handling,
}

/// What the application has done with a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handling {
    /// It sent its decision to the broker, or tried to.
    Ended,
    /// It has dropped the transaction.
    Dropped,
    /// It has kept the transaction open until its process was killed.
    Orphaned,
    /// The send has failed.
    Failed,
}

impl Transaction {
    /// Reads `<Commit or Rollback> <handling>`.
    pub(super) fn parse(words: &[&str]) -> Option<Self> {
        let [decision @ ("Commit" | "Rollback"), handling] = *words else { return None };
        let handling = match handling {
            "Ended" => Handling::Ended,
            "Dropped" => Handling::Dropped,
            "Orphaned" => Handling::Orphaned,
            "Failed" => Handling::Failed,
            _ => return None,
        };
        Some(Self { is_committed: decision == "Commit", handling })
    }

    /// Whether only a checker can tell the broker the decision.
    pub(super) const fn needs_check(&self) -> bool {
        matches!(self.handling, Handling::Dropped | Handling::Orphaned)
    }

    /// Checks the number of copies in the topic and the number of checker calls.
    pub(super) const fn check(&self, copies: usize, checks: usize) -> Option<Finding> {
        match (self.is_committed, copies) {
            (true, 0) => Some(Finding::CommitLost),
            (false, 1..) => Some(Finding::RollbackDelivered),
            _ if self.needs_check() && checks == 0 => Some(Finding::NeverChecked),
            _ => None,
        }
    }

    /// The label under which the report counts this transaction.
    pub(super) fn kind(&self) -> String {
        let decision = if self.is_committed { "committed" } else { "rolled back" };
        format!("transaction, {decision}, {:?}", self.handling)
    }
}
