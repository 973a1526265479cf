//! The summary at the end of a copy.

use std::{collections::BTreeMap, time::Duration};

use serde::Serialize;

use super::{groups::Moved, plan::GroupOffset, turns::Totals};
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
    /// The retries that were copied. The other counts do not include them.
    retries: u64,
    group_offsets: Vec<GroupOffset>,
    /// How many more messages wait for a group at the target than at the source.
    repeats_by_group: BTreeMap<String, i64>,
    elapsed_us: u64,
}

impl Report {
    pub(super) fn new(Totals { read, stored }: Totals, moved: Moved, elapsed: Duration) -> Self {
        Self {
            read: read.total(),
            stored: stored.total(),
            read_by_broker: read,
            stored_by_broker: stored,
            retries: moved.retries,
            group_offsets: moved.offsets,
            repeats_by_group: moved.repeats,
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
        let mut text = format!(
            "read {}\nstored {}\n",
            self.read_by_broker.text("from"),
            self.stored_by_broker.text("at")
        );
        if self.retries > 0 {
            text += &format!("copied {} retries\n", self.retries);
        }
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
        text += &format!("\n{}\n", table(&header, self.group_offsets.iter().map(row)));
        for (group, count) in &self.repeats_by_group {
            text += &format!("{group} will get {count} messages again\n");
        }
        text
    }
}
