//! The result of an audit.

use std::{collections::BTreeMap, fmt};

use super::Finding;

/// The number of findings of each kind, and the first examples.
#[derive(Clone, Debug, Default)]
pub struct Findings(pub(super) BTreeMap<Finding, (usize, Vec<String>)>);

impl Findings {
    /// Counts a finding.
    pub fn add(&mut self, finding: Finding, example: impl fmt::Display) {
        let (count, examples) = self.0.entry(finding).or_default();
        *count += 1;
        if examples.len() < MAX_EXAMPLES {
            examples.push(example.to_string());
        }
    }

    /// Whether nothing was found.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (finding, (count, examples)) in &self.0 {
            writeln!(f, "{count} times {finding:?}, first:\n  {}", examples.join("\n  "))?;
        }
        let count =
            |kinds: &[Finding]| kinds.iter().filter_map(|kind| Some(self.0.get(kind)?.0)).sum::<usize>();
        write!(
            f,
            "{} lost, {} wrong certainties, {} out of order, {} unexpected, {} wrong transactions, {} wrong replies, \
             {} failures without a fault, {} duplicates without a cause, {} leaks",
            count(&[
                Finding::NotStored,
                Finding::NeverDelivered,
                Finding::LostAfterFailure,
                Finding::DeadWithoutFailure
            ]),
            count(&[Finding::WrongCertainty]),
            count(&[Finding::StoredOutOfOrder, Finding::HandledOutOfOrder]),
            count(&[Finding::Unexpected]),
            count(&[Finding::CommitLost, Finding::RollbackDelivered, Finding::NeverChecked]),
            count(&[Finding::WrongReply]),
            count(&[Finding::FailedWithoutFault]),
            count(&[Finding::DuplicateWithoutCause]),
            count(&[Finding::Leak]),
        )
    }
}

const MAX_EXAMPLES: usize = 10;
