//! Random events in random order.

use proptest::prelude::*;

use super::*;

/// An event in the life of a request. The writer offers, settles and finishes a frame in this order only;
/// events out of order are skipped.
#[derive(Clone, Copy, Debug)]
enum Event {
    Cancel(Cancellation),
    Offer,
    SettleNothing,
    SettleSome,
    SettleAll,
    Finish,
    Respond,
    MarkIncomplete,
}

fn event() -> impl Strategy<Value = Event> {
    prop::sample::select(vec![
        Event::Cancel(Cancellation::DeadlineExpired),
        Event::Cancel(Cancellation::NotStarted),
        Event::Cancel(Cancellation::Dropped),
        Event::Offer,
        Event::SettleNothing,
        Event::SettleSome,
        Event::SettleAll,
        Event::Finish,
        Event::Respond,
        Event::MarkIncomplete,
    ])
}

proptest! {
    #[test]
    fn any_order_of_events_gives_at_most_one_outcome_and_releases_every_permit(
        events in prop::collection::vec(event(), 0..12),
        kind in prop::sample::select(vec![Kind::Call, Kind::Oneway]),
    ) {
        let fixture = Fixture::new();
        let record = fixture.record(1, Terms { kind, ..fixture.terms(10_000) });
        let mut frame = None;
        let mut started = false;
        let mut outcomes = 0;
        for (ms, event) in (1..).zip(events) {
            let now = fixture.at(ms);
            match event {
                Event::Cancel(cancellation) => drop(record.cancel(cancellation, now)),
                Event::Respond => drop(respond(&record, now)),
                Event::MarkIncomplete => record.mark_incomplete(),
                Event::Offer if frame.is_none() => {
                    frame = record.offer(now);
                }
                Event::SettleNothing if !started => {
                    frame.take().map(|frame| record.settle(Accepted::Nothing(frame), now));
                }
                Event::SettleSome if frame.is_some() && !started => {
                    record.settle(Accepted::Some, now);
                    started = true;
                }
                Event::SettleAll if frame.is_some() && !started => {
                    record.settle(Accepted::All, now);
                    frame = None;
                }
                Event::Finish if started => {
                    record.finish(now);
                    (frame, started) = (None, false);
                }
                _ => {}
            }
            outcomes += u32::from(outcome(&record).is_some());
        }
        record.close(&CloseCause::EndOfStream, fixture.at(100));
        drop(frame);
        outcomes += u32::from(outcome(&record).is_some());
        prop_assert!(outcomes <= 1);
        fixture.assert_idle();
    }
}
