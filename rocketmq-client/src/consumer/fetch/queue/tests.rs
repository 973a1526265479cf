//! Which offset is committed, and when.

use futures_util::FutureExt;

use super::*;

/// A queue whose pulls begin at `offset`, and for which the broker has `committed`.
fn begun(offset: i64, committed: Option<i64>) -> (AssignedQueue, PullSeries) {
    let queue = AssignedQueue::new(MessageQueue::new("orders", "a", 0));
    let (series, _) = next_pull(&queue).expect("it is not paused");
    queue.begin(series, offset, committed);
    (queue, series)
}

/// A queue whose messages 10, 11 and 12 are handed out and not acked.
fn with_unacked() -> (AssignedQueue, PullSeries) {
    let (queue, series) = begun(10, Some(10));
    deliver(&queue, series, &[10, 11, 12], 13);
    (queue, series)
}

fn deliver(queue: &AssignedQueue, series: PullSeries, offsets: &[i64], next_offset: i64) {
    assert!(queue.add(series, offsets.len(), next_offset, None));
    offsets.iter().for_each(|offset| assert!(queue.hand_out(series, *offset, Instant::now())));
}

fn next_pull(queue: &AssignedQueue) -> Option<(PullSeries, PullStart)> {
    queue.next_pull().now_or_never()
}

/// Asserts that the next pull begins at `offset`, and returns its series.
#[track_caller]
fn pulls_at(queue: &AssignedQueue, offset: i64) -> PullSeries {
    let (series, start) = next_pull(queue).expect("it is not paused");
    assert_eq!(start, PullStart::At(QueuePosition::Offset(offset)));
    series
}

fn to_commit(queue: &AssignedQueue) -> Option<i64> {
    queue.position().1
}

#[test]
fn the_offset_passes_filtered_messages_but_no_buffered_or_unacked_one() {
    let (queue, series) = begun(10, None);
    assert!(queue.add(series, 2, 20, None));
    assert_eq!(to_commit(&queue), Some(10));
    for (offset, after_ack) in [(12, 13), (15, 20)] {
        assert!(queue.hand_out(series, offset, Instant::now()));
        assert_eq!(to_commit(&queue), Some(offset));
        queue.ack(series, offset);
        assert_eq!(to_commit(&queue), Some(after_ack));
    }
}

#[test]
fn a_message_of_a_batch_before_the_position_does_not_set_the_offset_back() {
    let (queue, series) = begun(10, None);
    assert!(queue.add(series, 2, 11, None));
    assert!(!queue.hand_out(series, 9, Instant::now()));
    assert_eq!(to_commit(&queue), Some(10));
}

#[test]
fn nothing_from_before_a_seek_moves_the_offset() {
    let (queue, old) = with_unacked();
    queue.seek(QueuePosition::Offset(11));
    deliver(&queue, pulls_at(&queue, 11), &[11], 12);
    queue.ack(old, 11);
    queue.begin(old, 50, Some(50));
    queue.rewind(old, 0);
    assert!(!queue.add(old, 0, 50, None));
    assert!(!queue.skip(old, 50));
    assert!(!queue.hand_out(old, 50, Instant::now()));
    queue.pause_before(Some((old, 10)));
    queue.resume();
    pulls_at(&queue, 12);
    assert_eq!(to_commit(&queue), Some(11));
}

#[test]
fn a_pause_takes_messages_back_and_acks_of_the_others_still_count() {
    let (queue, series) = with_unacked();
    queue.pause();
    assert_eq!(next_pull(&queue), None);
    queue.pause_before(Some((series, 11)));
    queue.ack(series, 10);
    assert_eq!((to_commit(&queue), queue.unacked()), (Some(11), 0));
    queue.resume();
    pulls_at(&queue, 11);
}

#[test]
fn a_rewind_does_not_pass_an_unacked_message() {
    for (target, expected) in [(12, 10), (5, 5)] {
        let (queue, series) = with_unacked();
        queue.rewind(series, target);
        pulls_at(&queue, expected);
        assert_eq!(to_commit(&queue), Some(expected));
    }
}

#[test]
fn the_offset_passes_deleted_messages_after_the_acks_of_those_before() {
    let (queue, series) = with_unacked();
    assert!(queue.skip(series, 50));
    assert_eq!(to_commit(&queue), Some(10));
    (10..13).for_each(|offset| queue.ack(series, offset));
    assert_eq!(to_commit(&queue), Some(50));
}

#[test]
fn an_offset_is_committed_until_it_is_confirmed_and_again_after_a_doubt_or_a_reset() {
    let (queue, _) = begun(10, None);
    let unsettle: [fn(&AssignedQueue); 3] = [|_| (), AssignedQueue::doubt_commit, |queue| queue.reset(10)];
    for unsettle in unsettle {
        unsettle(&queue);
        for _ in 0..2 {
            assert_eq!((queue.is_committed(), queue.take_uncommitted()), (Some(false), Some(10)));
        }
        queue.committed(10);
        assert_eq!((queue.is_committed(), queue.take_uncommitted()), (Some(true), None));
    }
    assert_eq!((queue.take_repeated(), queue.take_repeated()), (Some(10), None));
}

#[test]
fn an_offset_that_was_only_read_is_not_repeated_unless_it_is_zero() {
    assert_eq!(begun(10, Some(10)).0.take_repeated(), None);
    assert_eq!(begun(0, Some(0)).0.take_repeated(), Some(0));
}
