//! What several processes have received and acked, by the output of `consumer_process`.

use std::collections::{BTreeSet, HashMap};

/// The events of each message, in the order of time.
pub(crate) struct ConsumerLog<'a>(HashMap<&'a str, Vec<Event<'a>>>);

#[derive(Clone, Copy, Debug)]
struct Event<'a> {
    /// Microseconds since 1970.
    at: u128,
    kind: EventKind<'a>,
}

#[derive(Clone, Copy, Debug)]
enum EventKind<'a> {
    Received {
        attempt: u32,
        broker: &'a str,
    },
    /// The broker has confirmed the ack within the invisible time.
    Acked,
    /// It has confirmed the ack later, and may have delivered the message again.
    AckedLate,
    /// The ack was not confirmed.
    Failed,
}

/// The counts of a run.
#[derive(Debug, Default)]
pub(crate) struct ConsumerCounts {
    deliveries: usize,
    /// Deliveries after a confirmed ack, which the killed broker has forgotten.
    forgotten: usize,
    /// Deliveries of messages that had been received and not acked.
    again: usize,
    /// Messages that were delivered to a process which has not handed them out.
    lost_in_buffer: usize,
    late_acks: usize,
    failed_acks: usize,
    /// Messages without a confirmed ack that have not come again.
    pub(crate) unconfirmed: usize,
}

/// A broker that was killed and restarted. It has forgotten its last deliveries and acks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KilledBroker<'a> {
    pub(crate) name: &'a str,
    /// The ids of the messages that were sent before.
    pub(crate) sent_before: &'a BTreeSet<String>,
}

impl<'a> ConsumerLog<'a> {
    /// Reads the output of processes.
    pub(crate) fn read(outputs: impl IntoIterator<Item = &'a str>) -> Self {
        let mut log: HashMap<_, Vec<_>> = HashMap::new();
        for line in outputs.into_iter().flat_map(str::lines) {
            let (id, event) = event(line).unwrap_or_else(|| panic!("unexpected output: {line}"));
            log.entry(id).or_default().push(event);
        }
        log.values_mut().for_each(|events| events.sort_by_key(|event| event.at));
        Self(log)
    }

    /// The ids of all messages that were received.
    pub(crate) fn ids(&self) -> BTreeSet<String> {
        self.0.keys().map(|&id| id.to_owned()).collect()
    }

    /// The number of messages without a confirmed ack.
    pub(crate) fn unconfirmed(&self) -> usize {
        let confirmed = |event: &Event<'_>| matches!(event.kind, EventKind::Acked | EventKind::AckedLate);
        self.0.values().filter(|events| !events.iter().any(confirmed)).count()
    }

    /// Checks that no message was delivered after its ack was confirmed, and that each delivery has the
    /// number of the previous one plus one.
    pub(crate) fn check(&self, killed: KilledBroker<'_>) -> ConsumerCounts {
        let mut counts = ConsumerCounts { unconfirmed: self.unconfirmed(), ..ConsumerCounts::default() };
        for (id, events) in &self.0 {
            let (mut is_acked, mut last_attempt) = (false, None);
            for event in events {
                match event.kind {
                    EventKind::Received { attempt, broker } => {
                        counts.deliveries += 1;
                        match (is_acked, last_attempt) {
                            (true, _) => {
                                let is_forgotten = broker == killed.name && killed.sent_before.contains(*id);
                                assert!(is_forgotten, "{id} after its ack: {events:?}");
                                counts.forgotten += 1;
                            }
                            (false, Some(last)) => {
                                assert!(broker == killed.name || attempt == last + 1, "{id}: {events:?}");
                                counts.again += 1;
                            }
                            (false, None) => counts.lost_in_buffer += usize::from(attempt > 1),
                        }
                        last_attempt = Some(attempt);
                    }
                    EventKind::Acked => is_acked = true,
                    EventKind::AckedLate => counts.late_acks += 1,
                    EventKind::Failed => counts.failed_acks += 1,
                }
            }
        }
        counts
    }
}

/// The id of the message in a line, and what has happened to it.
fn event(line: &str) -> Option<(&str, Event<'_>)> {
    let mut words = line.split(' ');
    let (at, kind, id) = (words.next()?.parse().ok()?, words.next()?, words.next()?);
    let kind = match kind {
        "received" => EventKind::Received { attempt: words.next()?.parse().ok()?, broker: words.next()? },
        "acked" => EventKind::Acked,
        "late" => EventKind::AckedLate,
        _ => EventKind::Failed,
    };
    Some((id, Event { at, kind }))
}

/// The number of confirmed acks in the output of a process.
pub(crate) fn last_ack(output: &str) -> usize {
    let number = |line: &str| line.split_once(" acked ")?.1.split_once(' ')?.1.parse().ok();
    output.lines().rev().find_map(number).unwrap_or_default()
}
