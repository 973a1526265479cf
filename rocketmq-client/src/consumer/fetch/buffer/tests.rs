//! Tests of the delivery order, and of which offset is committed when.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use super::*;
use crate::{
    Message,
    consumer::offsets::start::Start,
    message::received::{BufferedMessage, DecodeLimits, ReceivedMessage, decode_packed},
};

/// A buffer with one queue.
struct OneQueue {
    buffer: Buffer,
    id: QueueId,
}

type Begun = (Ticket, BufferedMessage);

impl OneQueue {
    /// Creates a queue that starts pulling at `offset`.
    fn new(offset: i64, is_stored: bool) -> Self {
        let mut buffer = Buffer::new(BufferRules {
            limits: Size { messages: 64, bytes: usize::MAX },
            prefetch: Prefetch::Fixed,
            max_grown_bytes: usize::MAX,
            max_span: Some(1_000),
            has_strict_quotas: false,
            is_ordered: false,
            fills_gaps: true,
            needs_leases: false,
        });
        let id = buffer.assign(name(), 0, QueueSignals::default(), Instant::now());
        let mut queue = Self { buffer, id };
        let start = Start { offset, is_stored, is_provisional: false };
        queue.update(|state| state.start(state.cursor.epoch(), start, Instant::now()));
        queue
    }

    /// Creates a queue with messages 10, 11 and 12 in progress.
    fn with_three_begun() -> (Self, [Ticket; 3]) {
        let mut queue = Self::new(10, true);
        queue.add(10..13, |_| None);
        let tickets = [(); 3].map(|()| queue.next().unwrap().0);
        (queue, tickets)
    }

    fn state(&self) -> &QueueState {
        self.buffer.get(self.id).unwrap()
    }

    fn update<T>(&mut self, change: impl FnOnce(&mut QueueState) -> T) -> T {
        self.buffer.update(self.id, change).unwrap()
    }

    fn add(&mut self, offsets: Range<i64>, key: impl Fn(i64) -> Option<u64>) {
        let pulled = pulled(offsets.clone(), offsets.end, key);
        self.update(|state| state.add(state.cursor.epoch(), pulled, Instant::now()));
    }

    fn next(&mut self) -> Option<Begun> {
        self.buffer.next(Instant::now(), |_| true).map(message)
    }

    /// Up to `max` messages for one receiver of an ordered consumer.
    fn batch(&mut self, max: usize) -> Vec<Begun> {
        let mut batch = Vec::from_iter(self.next());
        let Some(first) = batch.first().map(|(ticket, _)| *ticket) else { return batch };
        let mut keys = self.state().batch_keys(first.key);
        let rest = std::iter::from_fn(|| self.buffer.next_in_batch(first, &mut keys, Instant::now()));
        batch.extend(rest.take(max - 1).map(message));
        batch
    }

    fn finish(&mut self, ticket: Ticket) {
        self.update(|state| state.finish(ticket));
    }

    /// The offset to commit and the next pull offset.
    fn offsets(&self) -> (i64, i64) {
        self.state().offset().zip(self.state().cursor.next_offset()).unwrap()
    }
}

fn name() -> MessageQueue {
    MessageQueue::new("orders", "a", 0)
}

fn pulled(offsets: impl IntoIterator<Item = i64>, end: i64, key: impl Fn(i64) -> Option<u64>) -> Pulled {
    let entry = |offset| {
        let message = Message::new("orders", "apples");
        BufferEntry::new(ReceivedMessage::builder(message).queue_offset(offset).build().into(), key(offset))
    };
    Pulled {
        entries: offsets.into_iter().map(entry).collect(),
        bytes: 0,
        next_offset: end,
        end,
        bounds: None,
    }
}

fn message((ticket, content): (Ticket, EntryContent)) -> Begun {
    let EntryContent::Message(message) = content else { panic!("{content:?}") };
    (ticket, message)
}

fn offsets(batch: &[Begun]) -> Vec<i64> {
    batch.iter().map(|(_, message)| message.queue_offset()).collect()
}

#[test]
fn the_offset_passes_filtered_messages_but_no_buffered_or_unfinished_one() {
    let mut queue = OneQueue::new(10, false);
    queue.update(|state| state.add(state.cursor.epoch(), pulled([12, 15], 20, |_| None), Instant::now()));
    for (before, after) in [(12, 15), (15, 20)] {
        assert_eq!(queue.offsets(), (before, 20));
        let (ticket, _) = queue.next().unwrap();
        assert_eq!(queue.offsets(), (before, 20));
        queue.finish(ticket);
        assert_eq!(queue.offsets(), (after, 20));
    }
}

#[test]
fn a_message_of_a_batch_before_the_position_does_not_set_the_offset_back() {
    let mut queue = OneQueue::new(10, false);
    queue.add(9..11, |_| None);
    assert_eq!((queue.offsets(), offsets(&queue.batch(9))), ((10, 11), vec![10]));
}

#[test]
fn nothing_from_before_a_seek_moves_the_offset() {
    let (mut queue, [_, old_ticket, _]) = OneQueue::with_three_begun();
    let old = queue.state().cursor.epoch();
    queue.update(|state| state.seek(QueuePosition::Offset(11)));
    queue.add(11..12, |_| None);
    queue.finish(old_ticket);
    queue.update(|state| {
        state.start(old, Start { offset: 50, is_stored: true, is_provisional: false }, Instant::now());
        state.add(old, pulled([50], 51, |_| None), Instant::now());
        assert!(!state.cursor.begin_at(old, 50));
    });
    assert_eq!((queue.offsets(), offsets(&queue.batch(9))), ((11, 12), vec![11]));
}

#[test]
fn a_pause_keeps_buffered_messages_and_results_of_the_others_still_count() {
    let mut queue = OneQueue::new(10, true);
    queue.add(10..13, |_| None);
    let (ticket, _) = queue.next().unwrap();
    queue.buffer.set_paused(name(), true);
    assert!(queue.next().is_none() && queue.state().next_pull().is_none());
    queue.finish(ticket);
    assert_eq!(
        (queue.offsets(), queue.state().tracker.unacked(), queue.buffer.size().messages),
        ((11, 13), 0, 2)
    );
    queue.buffer.set_all_paused(false);
    assert!(queue.state().next_pull().is_some());
}

#[test]
fn a_hand_over_passes_no_message_of_a_deferred_key() {
    let mut queue = OneQueue::new(10, true);
    queue.add(10..15, |_| Some(1));
    let (ticket, _) = queue.next().unwrap();
    assert_eq!(queue.update(QueueState::defer_waiting), 3);
    queue.update(|state| state.advance(Phase::Draining));
    queue.finish(ticket);
    assert_eq!(queue.state().offset(), Some(11));
}

#[test]
fn the_offset_passes_deleted_messages_after_those_before_are_finished() {
    let (mut queue, tickets) = OneQueue::with_three_begun();
    assert!(queue.update(|state| state.cursor.begin_at(state.cursor.epoch(), 50)));
    assert_eq!(queue.offsets(), (10, 50));
    tickets.into_iter().for_each(|ticket| queue.finish(ticket));
    assert_eq!(queue.offsets(), (50, 50));
}

#[test]
fn an_offset_is_committed_until_it_is_confirmed_and_again_after_a_doubt_or_a_reset() {
    let mut queue = OneQueue::new(10, false);
    let unsettle: [fn(&mut QueueState); 3] = [
        |_| (),
        |state| state.stored.record_outage(Instant::now()),
        |state| assert!(state.reset(state.cursor.epoch(), 10, Instant::now())),
    ];
    for unsettle in unsettle {
        queue.update(unsettle);
        assert_eq!(queue.state().is_committed(), Some(false));
        queue.update(|state| state.stored.send(10));
        assert_eq!(queue.state().is_committed(), Some(false));
        queue.update(|state| state.stored.confirm(10));
        assert_eq!(queue.state().is_committed(), Some(true));
    }
    assert!(queue.update(|state| state.stored.schedule_recommit()));
}

#[test]
fn after_a_reset_during_a_commit_the_broker_may_have_either_offset() {
    let mut queue = OneQueue::new(10, true);
    queue.update(|state| {
        state.stored.send(12);
        assert!(state.reset(state.cursor.epoch(), 50, Instant::now()));
        state.stored.confirm(12);
        assert!(state.stored.is_expected(12) && state.stored.is_expected(50) && !state.stored.has(12));
        state.stored.send(50);
        state.stored.confirm(50);
        assert!(!state.stored.is_expected(12) && state.stored.has(50));
    });
}

#[test]
fn an_offset_that_was_only_read_is_not_repeated_unless_it_is_zero() {
    assert!(!OneQueue::new(10, true).update(|state| state.stored.schedule_recommit()));
    assert!(OneQueue::new(0, true).update(|state| state.stored.schedule_recommit()));
}

#[test]
fn a_reset_that_is_learned_twice_is_followed_once() {
    let (mut queue, _) = OneQueue::with_three_begun();
    let asked = queue.state().cursor.epoch();
    assert!(queue.update(|state| state.reset(asked, 2, Instant::now())));
    queue.add(2..5, |_| None);
    assert!(!queue.update(|state| state.reset(asked, 2, Instant::now())));
    assert_eq!(queue.offsets(), (2, 5));
    assert!(
        queue.update(|state| state.reset(state.cursor.epoch(), 2, Instant::now())),
        "the operator has repeated it"
    );
}

#[test]
fn a_reset_frees_a_queue_that_waits_for_the_retry_of_a_message() {
    let mut queue = OneQueue::new(0, true);
    queue.add(0..9, |_| Some(0));
    let (ticket, message) = queue.next().unwrap();
    queue.update(|state| state.repeat(ticket, message, Some(Instant::now() + Duration::from_secs(600))));
    assert!(queue.next().is_none());
    queue.buffer.move_queue(name(), Move::Reset(3_000), Instant::now());
    queue.add(3_000..3_001, |_| Some(0));
    assert_eq!(offsets(&queue.batch(9)), [3_000]);
}

#[test]
fn a_batch_that_has_failed_comes_again_in_its_order_after_its_last_delay() {
    let mut queue = OneQueue::new(0, true);
    let now = Instant::now();
    queue.add(0..5, |_| Some(0));
    let batch = queue.batch(3);
    assert_eq!((offsets(&batch), offsets(&queue.batch(3))), (vec![0, 1, 2], vec![]));
    for ((ticket, message), seconds) in batch.into_iter().zip([3, 1, 2]) {
        queue.update(|state| state.repeat(ticket, message, Some(now + Duration::from_secs(seconds))));
    }
    queue.update(|state| state.end_delays(now + Duration::from_secs(2)));
    assert!(queue.next().is_none());
    queue.update(|state| state.end_delays(now + Duration::from_secs(3)));
    assert_eq!(offsets(&queue.batch(9)), [0, 1, 2, 3, 4]);
}

#[test]
fn in_any_schedule_each_key_keeps_its_order_and_the_offset_is_that_of_the_first_unfinished_message() {
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut queue = OneQueue::new(0, true);
        let key = |offset: i64| Some((offset.unsigned_abs() * 7 + seed) % 5 % 3);
        let mut running = Vec::<Begun>::new();
        let mut finished = BTreeSet::new();
        for _ in 0..200 {
            let (_, next_offset) = queue.offsets();
            match random.u8(..10) {
                0 | 1 => queue.add(next_offset..next_offset + random.i64(0..8), key),
                2 => [true, false].into_iter().for_each(|is_paused| queue.buffer.set_all_paused(is_paused)),
                3..=5 => {
                    let batch = queue.batch(random.usize(1..5));
                    let offsets = offsets(&batch);
                    for (index, offset) in offsets.iter().enumerate() {
                        let is_over =
                            |earlier| finished.contains(&earlier) || offsets[..index].contains(&earlier);
                        assert!(!finished.contains(offset), "seed {seed}");
                        assert!(
                            (0..*offset).filter(|it| key(*it) == key(*offset)).all(is_over),
                            "seed {seed}"
                        );
                    }
                    running.extend(batch);
                }
                _ if running.is_empty() => {}
                outcome => {
                    let (ticket, message) = running.swap_remove(random.usize(..running.len()));
                    if outcome == 6 {
                        queue.update(|state| state.repeat(ticket, message, None));
                    } else {
                        finished.insert(message.queue_offset());
                        queue.finish(ticket);
                    }
                }
            }
            assert_eq!(
                queue.state().offset(),
                (0..).find(|offset| !finished.contains(offset)),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn an_unreadable_record_before_the_position_does_not_set_the_offset_of_a_hand_over_back() {
    let mut queue = OneQueue::new(10, true);
    let broker = "a".into();
    let error = decode_packed(vec![0xFF; 100].into(), &broker, DecodeLimits::default())
        .find_map(Result::err)
        .unwrap();
    let mut pulled = pulled(10..12, 12, |_| None);
    pulled
        .entries
        .insert(0, BufferEntry { offset: 9, key: None, content: EntryContent::Unreadable(Box::new(error)) });
    queue.update(|state| state.add(state.cursor.epoch(), pulled, Instant::now()));
    queue.update(|state| state.advance(Phase::Draining));
    assert_eq!(queue.offsets(), (10, 10));
}

#[test]
fn buffered_messages_have_waited_since_the_first_of_them_arrived() {
    let mut queue = OneQueue::new(10, true);
    let first = Instant::now() + Duration::from_secs(1);
    for (offset, now) in [(10, first), (11, first + Duration::from_secs(1))] {
        queue.update(|state| state.add(state.cursor.epoch(), pulled([offset], offset + 1, |_| None), now));
        assert_eq!(queue.state().caught_up_since(), Some(first));
    }
}

#[tokio::test(start_paused = true)]
async fn each_finished_message_is_counted_and_is_progress_once_its_queue_drains() {
    let (mut queue, [first, second, _]) = OneQueue::with_three_begun();
    queue.finish(first);
    queue.update(|state| state.advance(Phase::Draining));
    assert_eq!((queue.state().lifecycle.finished(), queue.state().lifecycle.last_progress()), (1, None));
    queue.finish(second);
    assert_eq!(
        (queue.state().lifecycle.finished(), queue.state().lifecycle.last_progress()),
        (2, Some(Instant::now()))
    );
}

#[test]
fn messages_that_have_overtaken_an_unfinished_one_are_left_to_be_repeated() {
    let (mut queue, [_, later @ ..]) = OneQueue::with_three_begun();
    later.into_iter().for_each(|ticket| queue.finish(ticket));
    let left = queue.buffer.leftovers();
    assert_eq!((left.unfinished, left.repeated), (1, 2));
}

#[test]
fn a_moved_queue_that_has_to_wait_does_not_displace_the_queue_at_its_former_broker() {
    let OneQueue { mut buffer, id } = OneQueue::new(10, true);
    let moved = MessageQueue::new(name().topic(), "elsewhere", name().id());
    assert!(!buffer.rename(&moved, IfMoved::Wait));
    assert!(buffer.get(id).is_some());
    assert!(buffer.rename(&moved, IfMoved::Replace));
    assert!(buffer.get(id).is_none());
    assert!(buffer.rename(&moved, IfMoved::Wait));
}
