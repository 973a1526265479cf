//! Warnings that are written only once.

use std::collections::BTreeSet;

use crate::runtime::sync::Mutex;

/// The warnings so far, each with its subject. Subjects come and go, so all are forgotten beyond
/// [`MAX_WARNINGS`].
#[derive(Debug, Default)]
pub(super) struct WrittenWarnings(Mutex<BTreeSet<(&'static str, Box<str>)>>);

impl WrittenWarnings {
    /// Remembers the `warning` about `subject`, and returns whether it is new.
    pub(super) fn is_first(&self, warning: &'static str, subject: &str) -> bool {
        let key = (warning, subject.into());
        let mut written = self.0.lock();
        if written.len() >= MAX_WARNINGS && !written.contains(&key) {
            written.clear();
        }
        written.insert(key)
    }
}

const MAX_WARNINGS: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warnings_about_earlier_subjects_are_forgotten() {
        let warnings = WrittenWarnings::default();
        for subject in (0..=MAX_WARNINGS).map(|number| number.to_string()) {
            assert!(warnings.is_first("old", &subject));
            assert!(!warnings.is_first("old", &subject));
        }
        assert!(warnings.0.lock().len() <= MAX_WARNINGS);
    }
}
