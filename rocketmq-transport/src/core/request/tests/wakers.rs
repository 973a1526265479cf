//! The waker of a caller that waits for the outcome.

use super::*;

#[test]
fn every_end_of_a_request_wakes_its_latest_waker_once() {
    type Case = (fn(&Fixture) -> Arc<RequestRecord>, fn(&RequestRecord, &Fixture));
    let cases: [Case; 6] = [
        (
            |f| f.record(1, f.terms(1_000)),
            |record, f| {
                record.cancel(Cancellation::NotStarted, f.at(20));
            },
        ),
        (
            |f| f.record(1, f.terms(1_000)),
            |record, f| {
                record.offer(f.at(1_000));
            },
        ),
        (
            |f| partly_written(f, oneway_terms(f, 1_000)),
            |record, f| {
                record.finish(f.at(20));
            },
        ),
        (written, |record, f| {
            respond(record, f.at(20));
        }),
        (written, |record, f| {
            record.cancel(Cancellation::DeadlineExpired, f.at(20));
        }),
        (written, |record, f| record.close(&CloseCause::EndOfStream, f.at(20))),
    ];
    for (number, (make, end)) in cases.into_iter().enumerate() {
        let fixture = Fixture::new();
        let record = make(&fixture);
        let replaced = WakeCounter::new();
        let latest = WakeCounter::new();
        assert!(record.poll_outcome(&Context::from_waker(&replaced.waker())).is_pending());
        assert!(record.poll_outcome(&Context::from_waker(&latest.waker())).is_pending());
        end(&record, &fixture);
        assert_eq!((replaced.count(), latest.count()), (0, 1), "case {number}: the latest waker, once");
        assert_ne!(outcome_text(&record), "none", "case {number}");
        assert_eq!(Arc::strong_count(&latest), 1, "case {number}: no waker is kept");
    }
}

#[test]
fn a_deadline_during_an_offer_wakes_the_caller_when_the_frame_is_settled() {
    let fixture = Fixture::new();
    let record = fixture.record(1, fixture.terms(1_000));
    let wakes = WakeCounter::new();
    let frame = offered(&record, fixture.at(10));
    assert!(record.poll_outcome(&Context::from_waker(&wakes.waker())).is_pending());
    record.cancel(Cancellation::DeadlineExpired, fixture.at(1_000));
    assert_eq!(wakes.count(), 0);
    record.settle(Accepted::Nothing(frame), fixture.at(1_000));
    assert_eq!(wakes.count(), 1);
}

#[test]
fn dropping_the_caller_during_an_offer_drops_its_waker() {
    let fixture = Fixture::new();
    let record = fixture.record(1, fixture.terms(1_000));
    let wakes = WakeCounter::new();
    let _frame = offered(&record, fixture.at(10));
    assert!(record.poll_outcome(&Context::from_waker(&wakes.waker())).is_pending());
    record.cancel(Cancellation::Dropped, fixture.at(20));
    assert_eq!(Arc::strong_count(&wakes), 1);
}
