//! The summary at the end of a copy.

use std::time::Duration;

use serde::Serialize;

use super::{groups::GroupOffset, source::Source, target::Target};
use crate::{
    error::CommandError,
    output::{
        OutputFormat, json, stdout,
        table::{cell, table},
        tally::Tally,
    },
};

#[derive(Serialize)]
pub(super) struct Report {
    read: u64,
    stored: u64,
    read_by_broker: Tally,
    stored_by_broker: Tally,
    group_offsets: Vec<GroupOffset>,
    elapsed_us: u64,
}

impl Report {
    pub(super) fn new(
        sources: &[Source<'_>],
        targets: &[Target<'_>],
        group_offsets: Vec<GroupOffset>,
        elapsed: Duration,
    ) -> Self {
        let read: Tally = sources.iter().map(|source| &source.read).sum();
        let stored: Tally = targets.iter().map(|target| &target.stored).sum();
        Self {
            read: read.total(),
            stored: stored.total(),
            read_by_broker: read,
            stored_by_broker: stored,
            group_offsets,
            elapsed_us: json::micros(elapsed),
        }
    }

    pub(super) fn print(&self, format: OutputFormat) -> Result<(), CommandError> {
        stdout::print(&match format {
            OutputFormat::Text => self.text().into_bytes(),
            OutputFormat::Json => json::line(self),
        })
    }

    fn text(&self) -> String {
        let text = format!(
            "read {}\nstored {}\n",
            self.read_by_broker.text("from"),
            self.stored_by_broker.text("at")
        );
        if self.group_offsets.is_empty() {
            return text;
        }
        let row = |it: &GroupOffset| {
            let result = match it.existing {
                None => "set".to_owned(),
                Some(existing) if existing == it.offset => "already set".to_owned(),
                Some(existing) => format!("not set: the target has {existing}"),
            };
            let GroupOffset { group, topic, broker, queue_id, offset, waiting, .. } = it;
            vec![cell(group), cell(topic), cell(broker), cell(queue_id), cell(offset), cell(waiting), result]
        };
        let header = ["GROUP", "TOPIC", "BROKER", "QUEUE", "OFFSET", "WAITING", "RESULT"];
        format!("{text}\n{}", table(&header, self.group_offsets.iter().map(row)))
    }
}
