//! The order of the frames in the lanes, the reuse of slots, the wake-ups of the writer, and a comparison
//! with a model.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::core::{
    request::{OVERHEAD, Terms, fixture::Fixture},
    wake_counter::WakeCounter,
};

/// The lanes of a connection and the fixture that makes its records.
struct TestLanes {
    fixture: Fixture,
    lanes: Lanes,
}

impl TestLanes {
    fn new() -> Self {
        Self { fixture: Fixture::new(), lanes: Lanes::new() }
    }

    fn push(&self, class: Class, opaque: i32) -> Arc<RequestRecord> {
        let terms = Terms { class, ..self.fixture.terms(1_000) };
        let record = self.fixture.record(opaque, terms);
        self.lanes.push(&record).expect("the lanes are open");
        record
    }

    /// The opaques of the next records in the order in which the writer takes them. Every record is put back.
    fn peek(&self, max_frames: usize) -> Vec<i32> {
        let batch = self.take(max_frames);
        self.lanes.put_back(batch.iter());
        batch.iter().map(|record| record.opaque.0).collect()
    }

    fn take(&self, max_frames: usize) -> Vec<Arc<RequestRecord>> {
        let mut batch = Vec::new();
        self.lanes.take(max_frames, usize::MAX, &mut batch);
        batch
    }

    /// Takes the next records, and frees them as if the socket had accepted a part of each.
    fn start(&self, max_frames: usize) {
        self.lanes.free_started(self.take(max_frames).iter());
    }

    fn capacity(&self) -> usize {
        let inner = self.lanes.inner.lock();
        inner.control.records.capacity() + inner.data.records.capacity()
    }
}

#[test]
fn shrinking_releases_memory_as_soon_as_nothing_is_queued_and_notifies_the_writer_once() {
    let test = TestLanes::new();
    let withdrawn = test.push(Class::Data, 1);
    let cx = Context::from_waker(Waker::noop());
    test.lanes.shrink();
    assert_eq!(test.lanes.poll_ready(&cx), Poll::Ready(Ready::Frames(1)));

    test.lanes.remove(&withdrawn);
    assert_eq!(test.lanes.poll_ready(&cx), Poll::Ready(Ready::Shrink));
    assert_eq!(test.capacity(), 0);
    assert_eq!(test.lanes.poll_ready(&cx), Poll::Pending);
    let _next = test.push(Class::Data, 2);
    test.lanes.remove(&withdrawn);
    assert_eq!(test.peek(9), [2], "the second removal has no effect");
}

#[test]
fn a_lane_keeps_its_order_when_a_record_is_withdrawn() {
    for (withdrawn, left) in [(0, [2, 3]), (1, [1, 3]), (2, [1, 2])] {
        let test = TestLanes::new();
        let records = [1, 2, 3].map(|opaque| test.push(Class::Data, opaque));
        test.lanes.remove(&records[withdrawn]);
        assert_eq!(test.peek(9), left);
        let _last = test.push(Class::LongPoll, 4);
        assert_eq!(test.peek(9), [left[0], left[1], 4], "long polls share the lane of data");
        assert_eq!(test.peek(2), left, "at most two frames");
    }
}

#[test]
fn a_lane_is_empty_when_all_its_records_were_withdrawn() {
    let test = TestLanes::new();
    let records: Vec<_> = (0..1_000).map(|opaque| test.push(Class::Data, opaque)).collect();
    assert_eq!(test.lanes.len(), 1_000);
    for record in records.iter().rev().step_by(2).chain(records.iter().step_by(2)) {
        test.lanes.remove(record);
    }
    assert_eq!(test.lanes.len(), 0);
    assert_eq!(test.peek(9), []);
    assert!(test.lanes.poll_ready(&Context::from_waker(Waker::noop())).is_pending());
    assert!(records.iter().all(|record| Arc::strong_count(record) == 1), "the lane keeps no reference");
}

#[test]
fn removing_a_withdrawn_record_again_keeps_the_record_that_reuses_its_slot() {
    let test = TestLanes::new();
    let first = test.push(Class::Data, 1);
    test.lanes.remove(&first);
    let second = test.push(Class::Data, 2);
    assert_eq!(first.lane_slot(), second.lane_slot());
    test.lanes.remove(&first);
    assert_eq!(test.peek(9), [2]);
}

#[test]
fn the_slot_of_a_taken_record_stays_reserved_until_the_writer_frees_it() {
    let test = TestLanes::new();
    let [first, _second] = [1, 2].map(|opaque| test.push(Class::Data, opaque));
    let taken = test.take(1);
    test.lanes.remove(&first);
    assert_eq!((test.lanes.len(), test.peek(9)), (2, vec![2]));
    let third = test.push(Class::Data, 3);
    assert_ne!(third.lane_slot(), first.lane_slot());
    test.lanes.free(&taken[0]);
    assert_eq!((test.lanes.len(), test.peek(9)), (2, vec![2, 3]));
    assert_eq!(test.push(Class::Data, 4).lane_slot(), first.lane_slot(), "the freed slot is reused");
}

#[test]
fn a_record_that_was_put_back_can_be_withdrawn() {
    let test = TestLanes::new();
    let records = [1, 2, 3].map(|opaque| test.push(Class::Data, opaque));
    assert_eq!(test.peek(2), [1, 2]);
    test.lanes.remove(&records[0]);
    assert_eq!(test.peek(9), [2, 3]);
    assert_eq!(Arc::strong_count(&records[0]), 1);
}

#[test]
fn a_batch_ends_with_the_frame_that_reaches_its_byte_limit() {
    let test = TestLanes::new();
    let bytes = OVERHEAD + 100;
    let _records = [1, 2, 3].map(|opaque| {
        let record = test.fixture.record(opaque, Terms { bytes, ..test.fixture.terms(1_000) });
        test.lanes.push(&record).expect("the lanes are open");
        record
    });
    let mut batch = Vec::new();
    test.lanes.take(9, 101, &mut batch);
    assert_eq!(batch.len(), 2);
}

#[test]
fn removing_a_record_that_was_never_queued_changes_nothing() {
    let test = TestLanes::new();
    let _queued = test.push(Class::Data, 1);
    let other = test.fixture.record(2, test.fixture.terms(1_000));
    test.lanes.remove(&other);
    assert_eq!(test.peek(9), [1]);
}

#[test]
fn slots_are_reused_so_that_the_capacity_is_that_of_the_longest_queue() {
    let test = TestLanes::new();
    for round in 0..50 {
        let records: Vec<_> = (0..4).map(|opaque| test.push(Class::Data, round * 4 + opaque)).collect();
        for index in [2, 0, 3, 1] {
            test.lanes.remove(&records[index]);
        }
    }
    assert_eq!(test.capacity(), 4);
}

#[test]
fn control_goes_first_with_at_most_eight_frames_in_a_row_while_data_waits() {
    let test = TestLanes::new();
    let _data = [101, 102, 103].map(|opaque| test.push(Class::Data, opaque));
    let _control: Vec<_> = (1..=20).map(|opaque| test.push(Class::Control, opaque)).collect();
    let order: Vec<_> = (1..=8).chain([101]).chain(9..=16).chain([102]).chain(17..=20).chain([103]).collect();
    assert_eq!(test.peek(99), order);
}

#[test]
fn the_control_streak_continues_across_batches_and_counts_only_started_frames() {
    let test = TestLanes::new();
    let _data = test.push(Class::Data, 101);
    let control: Vec<_> = (1..=12).map(|opaque| test.push(Class::Control, opaque)).collect();
    test.start(6);
    test.lanes.remove(&control[6]);
    assert_eq!(test.peek(4), [8, 9, 101, 10], "six frames were started and one was withdrawn");
    test.start(3);
    let _more = test.push(Class::Data, 102);
    assert_eq!(test.peek(99), [10, 11, 12, 102], "the data frame has reset the streak");
}

#[test]
fn data_goes_next_after_a_control_streak_beyond_the_limit() {
    let test = TestLanes::new();
    let _control: Vec<_> = (1..=20).map(|opaque| test.push(Class::Control, opaque)).collect();
    test.start(15);
    let _data = test.push(Class::Data, 101);
    assert_eq!(test.peek(3), [101, 16, 17]);
}

#[test]
fn a_push_wakes_a_writer_that_waits_for_frames_once() {
    let test = TestLanes::new();
    let wakes = WakeCounter::new();
    assert!(test.lanes.poll_ready(&Context::from_waker(&wakes.waker())).is_pending());
    let _records = [1, 2].map(|opaque| test.push(Class::Data, opaque));
    assert_eq!(wakes.count(), 1);
    assert_eq!(test.lanes.poll_ready(&Context::from_waker(&wakes.waker())), Poll::Ready(Ready::Frames(2)));
}

#[test]
fn a_push_does_not_wake_the_writer_while_the_socket_is_full() {
    let test = TestLanes::new();
    let wakes = WakeCounter::new();
    assert!(test.lanes.poll_closed(&Context::from_waker(&wakes.waker())).is_pending());
    let _record = test.push(Class::Control, 1);
    assert_eq!(wakes.count(), 0);
    test.lanes.close();
    assert_eq!(wakes.count(), 1, "the close wakes the writer");
    assert!(test.lanes.poll_closed(&Context::from_waker(&wakes.waker())).is_ready());
}

#[test]
fn closed_lanes_refuse_records_and_keep_queued_ones_until_cleared() {
    let test = TestLanes::new();
    let record = test.push(Class::Data, 1);
    test.lanes.close();
    let refused = test.fixture.record(2, test.fixture.terms(1_000));
    assert!(test.lanes.push(&refused).is_err());
    assert_eq!(
        test.lanes.poll_ready(&Context::from_waker(Waker::noop())),
        Poll::Ready(Ready::Closed),
        "the close comes before queued frames"
    );
    assert_eq!((test.lanes.len(), Arc::strong_count(&record), Arc::strong_count(&refused)), (1, 2, 1));
    test.lanes.clear();
    assert_eq!((test.lanes.len(), Arc::strong_count(&record)), (0, 1));
}

#[test]
fn lanes_that_are_cleared_while_the_writer_has_taken_records_cause_no_panic() {
    // The runtime may drop the task of a connection while its writer still runs.
    let test = TestLanes::new();
    let _records = [Class::Data, Class::Data, Class::Control].map(|class| test.push(class, 1));
    let taken = test.take(9);
    test.lanes.close();
    test.lanes.clear();
    test.lanes.free_started(taken[..1].iter());
    test.lanes.put_back(taken[1..].iter());
    test.lanes.free(&taken[2]);
    assert_eq!(test.lanes.len(), 0);
}

proptest! {
    /// Each step queues a control record (0) or a data record (1), or withdraws one of the records queued so
    /// far (2).
    #[test]
    fn the_lanes_agree_with_a_model_of_two_queues(
        steps in prop::collection::vec((0..3u8, any::<prop::sample::Index>()), 1..80),
    ) {
        let test = TestLanes::new();
        let mut control = VecDeque::new();
        let mut data = VecDeque::new();
        let mut records = Vec::new();
        let mut peak = [0, 0];
        for (opaque, (kind, at)) in (0..).zip(steps) {
            match kind {
                0 => {
                    records.push(test.push(Class::Control, opaque));
                    control.push_back(opaque);
                }
                1 => {
                    records.push(test.push(Class::Data, opaque));
                    data.push_back(opaque);
                }
                _ if records.is_empty() => {}
                _ => {
                    let withdrawn = at.get(&records);
                    test.lanes.remove(withdrawn);
                    control.retain(|opaque| *opaque != withdrawn.opaque.0);
                    data.retain(|opaque| *opaque != withdrawn.opaque.0);
                }
            }
            peak = [peak[0].max(control.len()), peak[1].max(data.len())];
            prop_assert_eq!(test.lanes.len(), control.len() + data.len());
        }
        // A slab starts with four slots and grows by doubling.
        let slots = |peak: usize| peak.next_power_of_two().max(4);
        prop_assert!(test.capacity() <= slots(peak[0]) + slots(peak[1]));
        let order = test.peek(usize::MAX);
        let (in_control, in_data): (Vec<_>, Vec<_>) =
            order.into_iter().partition(|opaque| control.contains(opaque));
        prop_assert_eq!(control, in_control);
        prop_assert_eq!(data, in_data);
    }
}
