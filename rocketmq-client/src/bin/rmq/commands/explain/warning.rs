//! What a line says of a warning of the client, and the groups of such lines.

use jiff::Timestamp;
use rocketmq_transport::Excerpt;
use serde::{Serialize, Serializer};

use super::{
    fields::Fields,
    time,
    warning_kinds::{OTHER, WARNING_KINDS, WarningKind},
};

#[derive(Clone, Debug)]
pub(super) struct Warning {
    kind: WarningKind,
    /// The message with its fields, as an excerpt: bounded, and without control characters.
    text: String,
    /// The number of events that the line stands for.
    count: u32,
    pub(super) time: Option<Timestamp>,
}

/// The warnings of one kind. This is also their object in `--output json`.
#[derive(Clone, Debug, Serialize)]
pub(super) struct WarningGroup {
    pub(super) warning: &'static str,
    pub(super) count: u64,
    #[serde(serialize_with = "in_millis")]
    pub(super) first: Option<Timestamp>,
    #[serde(serialize_with = "in_millis")]
    pub(super) last: Option<Timestamp>,
    /// The first line.
    pub(super) sample: String,
    pub(super) next: &'static str,
}

impl Warning {
    /// The warning in a line of text that is one of ours.
    pub(super) fn of_text(line: &str) -> Self {
        // The error in a field may quote another warning.
        let (at, kind) = find(line).unwrap_or((0, OTHER));
        let folded = [" folded=", " folded: "].into_iter().find_map(|name| line.rsplit_once(name));
        let count = folded.and_then(|(_, rest)| rest.split([' ', ',', '"']).next());
        Self {
            time: time::find(if at > 0 { &line[..at] } else { line }),
            ..Self::new(kind, &line[at..], count)
        }
    }

    /// The warning in an event of ours with `message` and `fields`.
    pub(super) fn of_fields(message: &str, fields: &Fields<'_>) -> Self {
        let others = fields
            .iter()
            .filter(|(name, _)| !["message", "msg", "timestamp", "level", "target"].contains(name));
        let text = others.fold(message.to_owned(), |text, (name, value)| format!("{text} {name}={value}"));
        Self::new(find(message).map_or(OTHER, |(_, kind)| kind), &text, fields.get("folded"))
    }

    fn new(kind: WarningKind, text: &str, folded: Option<&str>) -> Self {
        let count = folded.and_then(|count| count.parse().ok()).unwrap_or(1).max(1);
        Self { kind, text: Excerpt::message(text).into_cow().into_owned(), count, time: None }
    }

    pub(super) fn is_known(&self) -> bool {
        self.kind != OTHER
    }

    /// Counts it in its group, which is added if it is new.
    pub(super) fn add_to(self, groups: &mut Vec<WarningGroup>) {
        let Self { kind: (warning, next), text, count, time } = self;
        let count = u64::from(count);
        match groups.iter_mut().find(|group| group.warning == warning) {
            Some(group) => {
                group.count += count;
                group.first = group.first.into_iter().chain(time).min();
                group.last = group.last.max(time);
            }
            None => groups.push(WarningGroup { warning, count, first: time, last: time, sample: text, next }),
        }
    }
}

/// The kind whose words come first in `text`, and where they begin.
fn find(text: &str) -> Option<(usize, WarningKind)> {
    WARNING_KINDS.iter().filter_map(|kind| Some((text.find(kind.0)?, *kind))).min_by_key(|(at, _)| *at)
}

fn in_millis<S: Serializer>(time: &Option<Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
    time.map(|time| format!("{time:.3}")).serialize(serializer)
}
