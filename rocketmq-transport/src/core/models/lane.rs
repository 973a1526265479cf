//! Threads that push, withdraw and write records, and close the lanes.

use std::{
    sync::Arc,
    task::{Context, Waker},
};

use loom::thread;

use super::{block_on, check};
use crate::core::{
    failure::CloseCause,
    lane::{Lanes, Ready},
    request::{
        Accepted, Cancellation, Effect,
        fixture::{Fixture, outcome},
    },
};

#[test]
fn a_record_pushed_during_a_close_ends_and_is_not_kept() {
    check(|| {
        let fixture = Fixture::new();
        let lanes = Arc::new(Lanes::new());
        let record = fixture.record(1, fixture.terms(1_000));
        let closer = {
            let lanes = Arc::clone(&lanes);
            let record = Arc::clone(&record);
            let at = fixture.at(10);
            thread::spawn(move || {
                lanes.close();
                record.close(&CloseCause::EndOfStream, at);
                drop(record);
                lanes.clear();
            })
        };
        // The closing thread ends the record whether it was queued or refused.
        let _ = lanes.push(&record);
        closer.join().unwrap();
        assert_eq!(Arc::strong_count(&record), 1, "the lanes keep no reference");
        assert!(outcome(&record).is_some());
        fixture.assert_idle();
    });
}

#[test]
fn the_writer_receives_every_frame_and_the_close() {
    check(|| {
        let fixture = Fixture::new();
        let lanes = Arc::new(Lanes::new());
        let record = fixture.record(1, fixture.terms(1_000));
        let caller = {
            let lanes = Arc::clone(&lanes);
            let record = Arc::clone(&record);
            thread::spawn(move || lanes.push(&record).is_ok())
        };
        let closer = {
            let lanes = Arc::clone(&lanes);
            thread::spawn(move || {
                lanes.shrink();
                lanes.close();
            })
        };
        let mut started = 0;
        loop {
            match block_on(|cx| lanes.poll_ready(cx)) {
                Ready::Closed => break,
                Ready::Shrink => {}
                Ready::Frames(queued) => {
                    assert_eq!(queued, 1);
                    let mut batch = Vec::new();
                    lanes.take(2, usize::MAX, &mut batch);
                    lanes.free_started(batch.iter());
                    started += batch.len();
                    // The socket is full: until the next `poll_ready`, only the close wakes the writer.
                    let _ = lanes.poll_closed(&Context::from_waker(Waker::noop()));
                }
            }
        }
        let queued = caller.join().unwrap();
        closer.join().unwrap();
        assert_eq!(started + lanes.len(), usize::from(queued));
        lanes.clear();
        assert_eq!(Arc::strong_count(&record), 1);
    });
}

#[test]
fn a_push_wakes_the_writer_after_the_socket_was_full() {
    check(|| {
        let fixture = Fixture::new();
        let lanes = Arc::new(Lanes::new());
        let record = fixture.record(1, fixture.terms(1_000));
        let caller = {
            let lanes = Arc::clone(&lanes);
            thread::spawn(move || lanes.push(&record).expect("the lanes are open"))
        };
        let _ = lanes.poll_closed(&Context::from_waker(Waker::noop()));
        assert_eq!(block_on(|cx| lanes.poll_ready(cx)), Ready::Frames(1));
        caller.join().unwrap();
        lanes.clear();
    });
}

#[test]
fn a_withdrawn_record_leaves_its_lane_and_its_slot_can_be_reused() {
    check(|| {
        let fixture = Fixture::new();
        let lanes = Arc::new(Lanes::new());
        let first = fixture.record(1, fixture.terms(1_000));
        let second = fixture.record(2, fixture.terms(1_000));
        lanes.push(&first).expect("the lanes are open");
        let caller = {
            let lanes = Arc::clone(&lanes);
            let first = Arc::clone(&first);
            let second = Arc::clone(&second);
            let at = fixture.at(10);
            thread::spawn(move || {
                assert_eq!(first.cancel(Cancellation::Dropped, at), Effect::Withdrawn);
                lanes.remove(&first);
                lanes.push(&second).expect("the lanes are open");
            })
        };
        // The writer takes the first record either before or after it is withdrawn.
        let mut batch = Vec::new();
        lanes.take(1, usize::MAX, &mut batch);
        caller.join().unwrap();
        for record in &batch {
            match record.offer(fixture.at(10)) {
                None => {
                    assert_eq!(record.opaque.0, 1);
                    lanes.free(record);
                }
                Some(frame) => {
                    lanes.put_back([record].into_iter());
                    record.settle(Accepted::Nothing(frame), fixture.at(10));
                }
            }
        }
        let mut left = Vec::new();
        lanes.take(2, usize::MAX, &mut left);
        assert_eq!(left.iter().map(|record| record.opaque.0).collect::<Vec<_>>(), [2]);
        lanes.clear();
    });
}
