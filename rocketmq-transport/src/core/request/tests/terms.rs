//! The time limits derived from a request's parameters.

use super::*;

#[test]
fn the_silence_check_is_due_after_the_deadline_and_after_suspension_plus_silence() {
    let fixture = Fixture::new();
    let silence = Duration::from_millis(1_000);
    let check_at = |terms: Terms, written| terms.silence_check_at(fixture.at(written), silence);
    assert_eq!(check_at(fixture.terms(3_000), 10), Some(fixture.at(3_000)));
    assert_eq!(check_at(fixture.terms(50), 10), Some(fixture.at(1_010)));
    let long_poll = Terms { suspend: Duration::from_millis(20_000), ..fixture.terms(3_000) };
    assert_eq!(check_at(long_poll, 10), Some(fixture.at(21_010)));
    let without_deadline = Terms { deadline: RequestDeadline::never(), ..fixture.terms(0) };
    assert_eq!(check_at(without_deadline, 10), None);
}

#[test]
fn the_start_limit_is_the_earlier_of_start_by_instant_and_deadline() {
    let fixture = Fixture::new();
    let early = Some(fixture.at(500));
    let late = Some(fixture.at(2_000));
    let terms = fixture.terms(1_000);
    assert_eq!(Terms { start_by: early, ..terms }.start_limit(), early);
    assert_eq!(Terms { start_by: late, ..terms }.start_limit(), Some(fixture.at(1_000)));
    assert_eq!(terms.start_limit(), Some(fixture.at(1_000)));
    let without_deadline = Terms { deadline: RequestDeadline::never(), ..terms };
    assert_eq!(Terms { start_by: late, ..without_deadline }.start_limit(), late);
    assert_eq!(without_deadline.start_limit(), None);
}
