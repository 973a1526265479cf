//! The transitions of a record.

mod close;
mod offered;
mod oneway;
mod queued;
mod random_events;
mod started;
mod terms;
mod wakers;

use std::{sync::Arc, time::Duration};

use super::{
    fixture::{
        FRAME_BYTES, Fixture, RECORD_BYTES, SocketWrite, is_tombstone, offered, outcome, respond, settle,
    },
    *,
};
use crate::core::{deadline::RequestDeadline, stage::certainty, wake_counter::WakeCounter};

/// Collects the outcome of `record`: `none`, `answered`, `written`, or the error code, the stage and the
/// certainty of a failure.
fn outcome_text(record: &RequestRecord) -> String {
    match outcome(record) {
        None => "none".to_owned(),
        Some((Outcome::Answered(_), _)) => "answered".to_owned(),
        Some((Outcome::Written, _)) => "written".to_owned(),
        Some((Outcome::Failed { kind, stage, delivery }, _)) => {
            format!("{} in {stage}, {}", kind.code_id(), certainty(stage, delivery))
        }
    }
}

fn oneway_terms(fixture: &Fixture, ms: u64) -> Terms {
    Terms { kind: Kind::Oneway, ..fixture.terms(ms) }
}

/// A record of whose frame the socket accepted a part at 10 ms.
fn partly_written(fixture: &Fixture, terms: Terms) -> Arc<RequestRecord> {
    let record = fixture.record(1, terms);
    drop(offered(&record, fixture.at(10)));
    assert_eq!(settle(&record, Accepted::Some, fixture.at(10)), (Effect::None, false));
    record
}

/// A call whose frame the socket accepted completely at 10 ms.
fn written(fixture: &Fixture) -> Arc<RequestRecord> {
    let record = fixture.record(1, fixture.terms(1_000));
    drop(offered(&record, fixture.at(10)));
    assert_eq!(settle(&record, Accepted::All, fixture.at(10)), (Effect::None, false));
    record
}
