//! Events that occur while a frame is offered to the socket, and their effect when the write is reported.

use super::*;

/// The effect, whether a response was unsolicited, and the outcome, for a call whose frame was offered at
/// 10 ms.
type Expected = (Effect, bool, &'static str);

/// Offers a frame, applies `events` one by one, and settles the frame. `D` is the deadline, `S` the start-by
/// instant, `X` the drop of the caller, `R` the response.
fn offer_and_settle(
    fixture: &Fixture,
    terms: Terms,
    events: &str,
    write: SocketWrite,
) -> (Arc<RequestRecord>, Effect, bool) {
    let record = fixture.record(1, terms);
    let frame = offered(&record, fixture.at(10));
    for event in events.chars() {
        match event {
            'R' => assert_eq!(respond(&record, fixture.at(10)), Some(Effect::Postponed)),
            event => {
                let cancellation = match event {
                    'D' => Cancellation::DeadlineExpired,
                    'S' => Cancellation::NotStarted,
                    _ => Cancellation::Dropped,
                };
                assert_eq!(record.cancel(cancellation, fixture.at(10)), Effect::Postponed);
            }
        }
        assert_eq!(outcome_text(&record), "none", "the outcome depends on the write");
    }
    let (effect, unsolicited) = settle(&record, write.of(frame), fixture.at(10));
    (record, effect, unsolicited)
}

/// Checks each sequence of events against its result, and the stage of the requests that are still pending.
fn check(write: SocketWrite, cases: impl IntoIterator<Item = (&'static str, Expected)>) {
    let pending_stage = match write {
        SocketWrite::Nothing => Stage::BeforeWrite,
        SocketWrite::Some => Stage::Writing,
        SocketWrite::All => Stage::AwaitingResponse,
    };
    let fixture = Fixture::new();
    for (events, expected) in cases {
        let (record, effect, unsolicited) = offer_and_settle(&fixture, fixture.terms(1_000), events, write);
        let is_pending = effect == Effect::None;
        assert_eq!(
            (effect, unsolicited, outcome_text(&record).as_str()),
            expected,
            "{write:?} after {events:?}"
        );
        if is_pending {
            let stage = record.snapshot(fixture.at(10)).and_then(|snapshot| snapshot.stage);
            assert_eq!(stage, Some(pending_stage), "{write:?} after {events:?}");
        }
        record.close(&CloseCause::EndOfStream, fixture.at(20));
        outcome_text(&record);
        fixture.assert_idle();
    }
}

#[test]
fn a_frame_of_which_no_byte_was_accepted_is_queued_again_or_withdrawn() {
    let expired = "RMQ-T01 in BeforeWrite, NotSent";
    check(
        SocketWrite::Nothing,
        [
            ("", (Effect::None, false, "none")),
            ("D", (Effect::Withdrawn, false, expired)),
            ("S", (Effect::Withdrawn, false, "RMQ-T02 in BeforeWrite, NotSent")),
            ("X", (Effect::Withdrawn, false, "none")),
            ("SD", (Effect::Withdrawn, false, expired)),
            ("SX", (Effect::Withdrawn, false, "none")),
            ("DX", (Effect::Withdrawn, false, expired)),
            ("R", (Effect::None, true, "none")),
            ("RD", (Effect::Withdrawn, true, expired)),
            ("DR", (Effect::Withdrawn, true, expired)),
            ("XR", (Effect::Withdrawn, true, "none")),
        ],
    );
}

#[test]
fn the_first_event_decides_if_a_part_of_the_frame_was_accepted() {
    let expired = "RMQ-T01 in Writing, Unknown";
    check(
        SocketWrite::Some,
        [
            ("", (Effect::None, false, "none")),
            ("D", (Effect::Tombstone { written: None }, false, expired)),
            ("S", (Effect::None, false, "none")),
            ("X", (Effect::Tombstone { written: None }, false, "none")),
            ("SD", (Effect::Tombstone { written: None }, false, expired)),
            ("R", (Effect::Succeeded, false, "answered")),
            ("SR", (Effect::Succeeded, false, "answered")),
            ("RD", (Effect::Succeeded, false, "answered")),
            ("RX", (Effect::Succeeded, false, "answered")),
            ("SRD", (Effect::Succeeded, false, "answered")),
            ("DR", (LATE, false, expired)),
            ("XR", (LATE, false, "none")),
            ("SDR", (LATE, false, expired)),
        ],
    );
}

#[test]
fn the_first_event_decides_if_the_whole_frame_was_accepted() {
    let fixture = Fixture::new();
    let expired = "RMQ-T01 in AwaitingResponse, Unknown";
    for (events, expected) in [("D", expired), ("SD", expired), ("X", "none")] {
        let (record, effect, unsolicited) =
            offer_and_settle(&fixture, fixture.terms(1_000), events, SocketWrite::All);
        assert_eq!((effect, unsolicited), (Effect::Tombstone { written: Some(fixture.at(10)) }, false));
        assert_eq!(outcome_text(&record), expected);
        assert!(is_tombstone(&record));
    }
    check(
        SocketWrite::All,
        [
            ("", (Effect::None, false, "none")),
            ("S", (Effect::None, false, "none")),
            ("R", (Effect::Succeeded, false, "answered")),
            ("RD", (Effect::Succeeded, false, "answered")),
            ("RX", (Effect::Succeeded, false, "answered")),
            ("DR", (LATE, false, expired)),
            ("XR", (LATE, false, "none")),
            ("SDR", (LATE, false, expired)),
        ],
    );
}

#[test]
fn a_frame_that_is_queued_again_keeps_its_permits_and_can_be_withdrawn() {
    let fixture = Fixture::new();
    let (record, effect, _) = offer_and_settle(&fixture, fixture.terms(1_000), "", SocketWrite::Nothing);
    assert_eq!(effect, Effect::None);
    assert_eq!(fixture.used(), (1, RECORD_BYTES + FRAME_BYTES));
    assert_eq!(record.cancel(Cancellation::Dropped, fixture.at(20)), Effect::Withdrawn);
    fixture.assert_idle();
}

#[test]
fn a_second_response_during_an_offer_is_unsolicited() {
    let fixture = Fixture::new();
    let record = fixture.record(1, fixture.terms(1_000));
    drop(offered(&record, fixture.at(10)));
    assert_eq!(respond(&record, fixture.at(10)), Some(Effect::Postponed));
    assert_eq!(respond(&record, fixture.at(10)), None);
}

#[test]
fn a_cancelled_oneway_request_succeeds_only_if_its_whole_frame_was_accepted() {
    let fixture = Fixture::new();
    for (events, write, effect, outcome) in [
        ("", SocketWrite::Some, Effect::None, "none"),
        ("D", SocketWrite::Nothing, Effect::Withdrawn, "RMQ-T01 in BeforeWrite, NotSent"),
        ("D", SocketWrite::Some, Effect::Failed, "RMQ-T01 in Writing, Unknown"),
        ("D", SocketWrite::All, Effect::Succeeded, "written"),
        ("X", SocketWrite::Some, Effect::Failed, "none"),
    ] {
        let (record, settled, unsolicited) =
            offer_and_settle(&fixture, oneway_terms(&fixture, 1_000), events, write);
        assert_eq!(
            (settled, unsolicited, outcome_text(&record).as_str()),
            (effect, false, outcome),
            "{write:?} after {events:?}"
        );
    }
}

/// The response arrived at the instant at which the request had ended.
const LATE: Effect = Effect::Late { by: Duration::ZERO };

#[test]
fn the_late_response_to_a_call_that_was_dropped_during_an_offer_is_pending_until_the_write_is_reported() {
    let fixture = Fixture::new();
    for (write, is_pending) in
        [(SocketWrite::Nothing, false), (SocketWrite::Some, true), (SocketWrite::All, true)]
    {
        let record = fixture.record(1, fixture.terms(1_000));
        let frame = offered(&record, fixture.at(10));
        record.cancel(Cancellation::Dropped, fixture.at(10));
        assert!(is_tombstone(&record), "it may become one");
        settle(&record, write.of(frame), fixture.at(10));
        assert_eq!(is_tombstone(&record), is_pending, "{write:?}");
    }
}
