//! The warnings of a log, grouped by event, consumer group, broker and cause.

use std::cmp::Reverse;

use jiff::Timestamp;
use serde::{Serialize, Serializer};

use super::{party::Party, warning::Warning};

#[derive(Debug, Default)]
pub(super) struct WarningGroups(Vec<WarningGroup>);

/// Similar warnings, serialized as one object in `--output json`.
#[derive(Clone, Debug, Serialize)]
pub(super) struct WarningGroup {
    pub(super) event: &'static str,
    title: &'static str,
    #[serde(flatten)]
    pub(super) party: Party,
    pub(super) group: Option<String>,
    pub(super) broker: Option<String>,
    pub(super) cause: Option<String>,
    #[serde(skip)]
    pub(super) diagnosis: Option<&'static str>,
    pub(super) count: u64,
    /// The highest number of waiting messages that a line names.
    pub(super) lag: Option<u64>,
    #[serde(serialize_with = "in_millis")]
    pub(super) first: Option<Timestamp>,
    #[serde(serialize_with = "in_millis")]
    pub(super) last: Option<Timestamp>,
    /// The latest line, and the step for it.
    pub(super) sample: String,
    pub(super) next: String,
}

impl WarningGroups {
    /// Counts `warning` in its group, which is added if it is new.
    pub(super) fn add(&mut self, mut warning: Warning) {
        if !self.0.iter().any(|group| group.has(&warning)) {
            self.fit_limits(&mut warning);
        }
        match self.0.iter_mut().find(|group| group.has(&warning)) {
            Some(group) => group.add(warning),
            None => self.0.push(warning.into()),
        }
    }

    /// Generalizes a `warning` that would start a new group, if the limits on groups are reached.
    fn fit_limits(&self, warning: &mut Warning) {
        let is_full = self.0.len() >= MAX_NAMED_GROUPS;
        if is_full {
            (warning.group, warning.broker) = (None, None);
        }
        // A handler whose error messages all differ must not crowd out other warnings.
        if is_full || self.0.iter().filter(|group| group.has_subject_of(warning)).count() >= MAX_CAUSES {
            (warning.cause, warning.diagnosis) = (Some("others".to_owned()), None);
        }
    }

    /// In the order of their first lines.
    pub(super) fn iter(&self) -> impl Iterator<Item = &WarningGroup> {
        self.0.iter()
    }

    pub(super) fn largest_first(&self) -> Vec<WarningGroup> {
        let mut groups = self.0.clone();
        groups.sort_by_key(|group| Reverse(group.size()));
        groups
    }
}

impl WarningGroup {
    /// The number of events or of waiting messages. A state is logged once, however many messages it holds
    /// up.
    pub(super) fn size(&self) -> u64 {
        self.count.max(self.lag.unwrap_or(0))
    }

    pub(super) fn title(&self) -> String {
        let parts = [
            self.cause.as_ref().map(|cause| format!(" ({cause})")),
            self.broker.as_ref().map(|broker| format!(" at {broker}")),
            self.group.as_ref().map(|group| format!(" of group {group}")),
        ];
        self.title.to_owned() + &String::from_iter(parts.into_iter().flatten())
    }

    fn has(&self, warning: &Warning) -> bool {
        self.has_subject_of(warning) && self.cause == warning.cause && self.diagnosis == warning.diagnosis
    }

    fn has_subject_of(&self, warning: &Warning) -> bool {
        self.event == warning.event.name && self.group == warning.group && self.broker == warning.broker
    }

    fn add(&mut self, warning: Warning) {
        self.count += u64::from(warning.count);
        self.lag = self.lag.max(warning.lag);
        self.first = self.first.into_iter().chain(warning.time).min();
        // Rotated files are often given with the newest first.
        if warning.time >= self.last {
            self.last = warning.time;
            self.party = warning.party;
            self.sample = warning.text;
            self.next = warning.next;
        }
    }
}

impl From<Warning> for WarningGroup {
    fn from(warning: Warning) -> Self {
        let Warning { event, party, group, broker, cause, diagnosis, text, next, count, lag, time, .. } =
            warning;
        let count = count.into();
        Self {
            event: event.name,
            title: event.title,
            party,
            group,
            broker,
            cause,
            diagnosis,
            count,
            lag,
            first: time,
            last: time,
            sample: text,
            next,
        }
    }
}

fn in_millis<S: Serializer>(time: &Option<Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
    time.map(|time| format!("{time:.3}")).serialize(serializer)
}

/// From this number of groups on, new warnings share one group for each event.
const MAX_NAMED_GROUPS: usize = 200;
/// The causes that are told apart for one event, consumer group and broker.
const MAX_CAUSES: usize = 20;
