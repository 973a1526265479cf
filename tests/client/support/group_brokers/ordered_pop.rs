//! Ordered POP: a queue is blocked while any message of its last response is unacked and still invisible. The
//! committed offset is the offset of the first unacked message.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use rocketmq_client::MessageQueue;
use rocketmq_transport::{Command, Response};
use tokio::{sync::Notify, time::Instant};

use super::{Brokers, header, queue_of, size, status, text};
use crate::support::values::number;

#[derive(Debug, Default)]
pub(super) struct OrderedDelivery {
    attempt_id: String,
    pop_time: i64,
    /// For each offset in this response, the number of consecutive earlier responses that contained it.
    counts: BTreeMap<usize, usize>,
    /// When each unacked message becomes visible again.
    pub(super) unacked: BTreeMap<usize, Instant>,
}

impl OrderedDelivery {
    fn blocks_until(&self, pop: &Command) -> Option<Instant> {
        let last = self.unacked.values().max().copied();
        last.filter(|until| *until > Instant::now() && self.attempt_id != text(pop, "attemptId"))
    }
}

/// The ordered POPs that wait for one queue, sorted by their expiry.
#[derive(Debug, Default)]
pub(super) struct HeldPops(Vec<(Instant, Weak<Notify>)>);

impl HeldPops {
    /// Holds a POP until the returned value is notified or dropped.
    fn hold(&mut self, expiry: Instant) -> Arc<Notify> {
        let woken = Arc::default();
        self.0.retain(|(_, held)| held.strong_count() > 0);
        let index = self.0.partition_point(|(other, _)| *other <= expiry);
        self.0.insert(index, (expiry, Arc::downgrade(&woken)));
        woken
    }

    /// A new message or an ack wakes only the POP that expires first, not the one that has waited longest.
    pub(super) fn wake_first(&self) {
        if let Some(first) = self.0.iter().find_map(|(_, held)| held.upgrade()) {
            first.notify_one();
        }
    }

    /// Makes each POP look up again when the queue's invisible time ends.
    fn wake_all(&self) {
        self.0.iter().filter_map(|(_, held)| held.upgrade()).for_each(|held| held.notify_one());
    }
}

impl Brokers {
    /// If an ordered POP has to wait, returns the end of that wait and the notification that can end it
    /// early.
    pub(super) fn hold_in_order(
        &mut self,
        broker: &str,
        pop: &Command,
        deadline: Instant,
    ) -> Option<(Instant, Arc<Notify>)> {
        let deadline = deadline - EXPIRY_MARGIN;
        let queue = self.queues.get_mut(&queue_of(broker, pop)).filter(|_| Instant::now() < deadline)?;
        let until = match queue.delivery.blocks_until(pop) {
            Some(until) => until.min(deadline),
            None if queue.committed == Some(queue.records.len()) => deadline,
            None => return None,
        };
        Some((until, queue.held_pops.hold(deadline)))
    }

    pub(super) fn pop_in_order(&mut self, broker: &str, request: &Command) -> Response {
        let name = queue_of(broker, request);
        let start = self.pop_offset(&name, number(request, "initMode") == 0);
        let (pop_time, invisible_ms) = (self.now_ms(broker), number(request, "invisibleTime"));
        let queue = self.queue(&name);
        queue.committed = Some(start);
        let offsets = start..queue.records.len().min(start + size(request, "maxMsgNums"));
        if offsets.is_empty() || queue.delivery.blocks_until(request).is_some() {
            return status(210, "no new message");
        }
        // A request that reuses the previous attempt id counts as the same attempt.
        let step = usize::from(queue.delivery.attempt_id != text(request, "attemptId"));
        let count = |offset| (offset, queue.delivery.counts.get(&offset).map_or(0, |count| count + step));
        queue.delivery = OrderedDelivery {
            attempt_id: text(request, "attemptId"),
            pop_time,
            counts: offsets.clone().map(count).collect(),
            unacked: offsets.clone().map(|offset| (offset, visible_at(request))).collect(),
        };
        queue.held_pops.wake_all();
        let id = name.id();
        let counts = queue.delivery.counts.iter().map(|(offset, count)| format!("0 qo{id}%{offset} {count}"));
        let fields = [
            ("popTime", pop_time.to_string()),
            ("invisibleTime", invisible_ms.to_string()),
            ("reviveQid", REVIVE_QUEUE.to_string()),
            ("restNum", (queue.records.len() - offsets.end).to_string()),
            ("orderCountInfo", Vec::from_iter(counts).join(";")),
        ];
        let records = offsets.map(|offset| {
            let handle = format!("{start} {pop_time} {invisible_ms} {REVIVE_QUEUE} 0 {broker} {id} {offset}");
            self.encode(&name, offset, format!("POP_CK\u{1}{handle}\u{2}"))
        });
        Response {
            header: Box::new(header(fields)),
            body: Vec::from_iter(records).concat().into(),
            ..status(0, "")
        }
    }

    pub(super) fn ack_in_order(&mut self, name: &MessageQueue, offset: usize, pop_time: i64) {
        let queue = self.queue(name);
        let delivery = &mut queue.delivery;
        if delivery.pop_time == pop_time && delivery.unacked.remove(&offset).is_some() {
            let end = delivery.counts.keys().last().map(|last| last + 1);
            queue.committed = delivery.unacked.keys().next().copied().or(end);
            if !queue.loses_wake_ups {
                queue.held_pops.wake_first();
            }
            if let Some(committed) = queue.committed {
                self.record_commit(name, committed);
            }
        }
    }

    /// Changes an ordered message's invisible time. The message keeps its original POP time.
    pub(super) fn change_in_order(&mut self, broker: &str, request: &Command, pop_time: i64) -> Response {
        let queue = self.queue(&queue_of(broker, request));
        if queue.delivery.pop_time == pop_time {
            queue.delivery.unacked.entry(size(request, "offset")).and_modify(|at| *at = visible_at(request));
            queue.held_pops.wake_all();
        }
        let fields = [
            ("popTime", pop_time),
            ("invisibleTime", number(request, "invisibleTime")),
            ("reviveQid", REVIVE_QUEUE),
        ];
        Response { header: Box::new(header(fields)), ..status(0, "") }
    }
}

fn visible_at(request: &Command) -> Instant {
    Instant::now() + Duration::from_millis(number(request, "invisibleTime").cast_unsigned())
}

/// A broker expires a held POP this long before the end of its poll time, and then reads the queue once more.
const EXPIRY_MARGIN: Duration = Duration::from_millis(50);
/// The revive queue id that marks an ordered message's receipt handle.
pub(super) const REVIVE_QUEUE: i64 = 999;
