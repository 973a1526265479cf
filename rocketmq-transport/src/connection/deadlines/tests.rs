//! The connection's shared timer, and per-caller timers.

use std::{future::poll_fn, time::Duration};

use tokio::time::timeout;

use super::*;
use crate::core::{generation::PendingRequestOwner, pending::Removal, request::fixture::Fixture};

/// A table with a request for each deadline, in milliseconds.
fn table_of(
    fixture: &Fixture,
    deadlines: impl IntoIterator<Item = u64>,
) -> (GenerationTable, Vec<Arc<RequestRecord>>) {
    let table = GenerationTable::new(PendingRequestOwner::new(7, 1), 1, 1 << 32);
    let record = |(opaque, ms)| fixture.record(opaque, fixture.terms(ms));
    let records = Vec::from_iter((1..).zip(deadlines).map(record));
    for record in &records {
        table.register(record, fixture.at(0)).expect("the table is open");
    }
    (table, records)
}

#[tokio::test(start_paused = true)]
async fn the_timer_of_a_caller_reports_the_start_by_instant_and_the_deadline_once_each() {
    let fixture = Fixture::new();
    let terms = Terms { start_by: Some(fixture.at(100)), ..fixture.terms(300) };
    let elsewhere = Deadlines { runtime: None, ..Deadlines::new() };
    let mut timer = elsewhere.caller_timer(&terms).expect("the caller needs a timer");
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
    let fixture = Fixture::new();
    let (table, records) = table_of(&fixture, [100, 200, 300]);
    table.remove(&records[0], Removal::Succeeded);
    table.add_tombstone(&records[1], None, fixture.at(0));
    assert_eq!(table.take_due(fixture.at(0), 1, &mut Vec::new()), Some(fixture.at(300)));
}

#[tokio::test(start_paused = true)]
async fn the_deadline_of_a_request_that_has_ended_does_not_keep_its_record_allocated() {
    let fixture = Fixture::new();
    let (table, records) = table_of(&fixture, [600_000, 100]);
    table.remove(&records[1], Removal::Succeeded);
    assert_eq!((Arc::strong_count(&records[1]), Arc::weak_count(&records[1])), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn requests_beyond_the_limit_of_a_pass_expire_in_the_next_one() {
    let fixture = Fixture::new();
    let (table, _records) = table_of(&fixture, [100; MAX_EXPIRED_PER_PASS + 1]);
    for expected in [MAX_EXPIRED_PER_PASS, 1, 0] {
        let mut due = Vec::new();
        table.take_due(fixture.at(100), MAX_EXPIRED_PER_PASS, &mut due);
        assert_eq!(due.len(), expected);
    }
}
