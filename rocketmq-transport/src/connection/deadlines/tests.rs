//! The shared timer and that of a caller.

use std::{future::poll_fn, time::Duration};

use tokio::time::timeout;

use super::*;
use crate::core::request::fixture::Fixture;

#[tokio::test(start_paused = true)]
async fn the_timer_of_a_caller_reports_the_start_by_instant_and_the_deadline_once_each() {
    let fixture = Fixture::new();
    let terms = Terms { start_by: Some(fixture.at(100)), ..fixture.terms(300) };
    let elsewhere = Deadlines { runtime: None, ..Deadlines::new() };
    let mut timer = elsewhere.add(&fixture.record(1, terms)).expect("the caller needs a timer");
    for expected in [
        Some((Cancellation::NotStarted, fixture.at(100))),
        Some((Cancellation::DeadlineExpired, fixture.at(300))),
        None,
    ] {
        let expired = timeout(Duration::from_secs(1), poll_fn(|cx| timer.poll_expired(&terms, cx)));
        assert_eq!(expired.await.ok(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_timer_is_not_set_for_a_request_that_has_ended() {
    let (fixture, deadlines) = (Fixture::new(), Deadlines::new());
    let [ended, pending] = [100, 200].map(|ms| fixture.record(1, fixture.terms(ms)));
    assert!(deadlines.add(&ended).is_none() && deadlines.add(&pending).is_none());
    drop(ended);
    assert_eq!(deadlines.take_due(fixture.at(0), &mut Vec::new()), Some(fixture.at(200)));
}

#[tokio::test(start_paused = true)]
async fn requests_beyond_the_limit_of_a_pass_expire_in_the_next_one() {
    let (fixture, deadlines) = (Fixture::new(), Deadlines::new());
    let records = Vec::from_iter((0..=MAX_EXPIRED_PER_PASS).map(|_| fixture.record(1, fixture.terms(100))));
    assert!(records.iter().all(|record| deadlines.add(record).is_none()));
    for expected in [MAX_EXPIRED_PER_PASS, 1, 0] {
        let mut due = Vec::new();
        deadlines.take_due(fixture.at(100), &mut due);
        assert_eq!(due.len(), expected);
    }
}
