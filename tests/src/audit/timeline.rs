//! When the faults of a run occurred, and which member owned each queue. Times are microseconds since 1970.
//!
//! | fault | target |
//! |---|---|
//! | `killed`, `frozen` | `name-server`, a broker, or a process (the suffix of its members' names) |
//! | `cut` | a broker, which our services could not reach |
//! | `left` | a process that has shut down. That ends its ownerships, and explains no duplicate. |
//! | `rewound` | `<group> <queue> <offset>` |
//!
//! A queue is named `<topic>/<id>@<broker>`.

use std::{collections::HashMap, ops::RangeInclusive};

#[derive(Debug, Default)]
pub(super) struct Timeline {
    faults: Vec<Fault>,
    /// By the name of the queue.
    ownerships: HashMap<String, Vec<Ownership>>,
}

#[derive(Debug)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    target: String,
    pub(super) began: u64,
    pub(super) ended: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    Killed,
    Frozen,
    Cut,
    Left,
    Rewound { queue: String, offset: u64 },
}

/// A period during which a member reported that it owned a queue.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ownership {
    pub(super) member: String,
    pub(super) began: u64,
    /// `u64::MAX` while it lasts.
    pub(super) ended: u64,
}

impl Timeline {
    /// Parses `<began> <ended> <fault> <target>`. A process's exit must be recorded after all its ownership
    /// reports.
    pub(super) fn record_fault(&mut self, words: &[&str]) -> Option<()> {
        let [began, ended, kind, target, ref details @ ..] = *words else { return None };
        let began = began.parse().ok()?;
        let ended = ended.parse().ok()?;
        if matches!(kind, "killed" | "left") {
            for ownership in self.ownerships.values_mut().flatten().filter(|it| it.member.ends_with(target)) {
                ownership.ended = ownership.ended.min(ended);
            }
        }
        let kind = match (kind, details) {
            ("left", []) => FaultKind::Left,
            ("killed", []) => FaultKind::Killed,
            ("frozen", []) => FaultKind::Frozen,
            ("cut", []) => FaultKind::Cut,
            ("rewound", &[queue, offset]) => {
                FaultKind::Rewound { queue: queue.to_owned(), offset: offset.parse().ok()? }
            }
            _ => return None,
        };
        self.faults.push(Fault { kind, target: target.to_owned(), began, ended });
        Some(())
    }

    /// From `time` on, `member` owns `queues` and no others.
    pub(super) fn record_share(&mut self, time: u64, member: &str, queues: &[&str]) {
        for &queue in queues {
            self.ownerships.entry(queue.to_owned()).or_default();
        }
        for (queue, ownerships) in &mut self.ownerships {
            let lasting = ownerships.iter_mut().find(|it| it.member == member && it.ended == u64::MAX);
            match (lasting, queues.contains(&queue.as_str())) {
                (Some(ownership), false) => ownership.ended = time,
                (None, true) => {
                    ownerships.push(Ownership { member: member.to_owned(), began: time, ended: u64::MAX })
                }
                (Some(_), true) | (None, false) => {}
            }
        }
    }

    /// The faults of the broker, member or group `name` that overlap `time`.
    pub(super) fn faults(&self, name: &str, time: RangeInclusive<u64>) -> impl Iterator<Item = &Fault> {
        let overlaps = move |fault: &&Fault| fault.began <= *time.end() && *time.start() <= fault.ended;
        self.faults.iter().filter(overlaps).filter(move |fault| name.ends_with(&fault.target))
    }

    /// The ownerships of `queue` in `group`.
    pub(super) fn ownerships<'a>(
        &'a self,
        group: &'a str,
        queue: &str,
    ) -> impl Iterator<Item = &'a Ownership> + use<'a> {
        let all = self.ownerships.get(queue).into_iter().flatten();
        all.filter(move |it| it.member.split('.').next() == Some(group))
    }
}

pub(super) const SECOND: u64 = 1_000_000;
