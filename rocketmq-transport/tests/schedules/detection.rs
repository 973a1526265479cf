//! Tests the invariant checker: a valid outcome is changed so that it violates each invariant, and the
//! violation must be found.

use std::time::Duration;

use rocketmq_transport::{Admission, Class, RetirePolicy};

use crate::{
    environment::DialResult,
    invariants::check,
    plan::{
        Cut, CutKind, CutTime, DialPlan, PeerPlan, RequestKind, RequestPlan, ResponsePlan, Schedule,
        Settings, Shutdown, SigningPlan,
    },
    run::{Outcome, run},
};

#[test]
fn a_valid_outcome_violates_nothing() {
    let schedule = schedule();
    assert_eq!(check(&schedule, &run(&schedule)), Vec::<String>::new());
}

#[test]
fn each_violation_of_an_invariant_is_found() {
    let changes: [(&str, Change); 13] = [
        ("single outcome: request 0: it did not end", |outcome| outcome.requests[0] = None),
        ("single outcome: request 0: 2 frames", |outcome| {
            let log = &mut outcome.connections[0];
            let (sent, sent_at) = (log.sent.clone(), log.sent_at.clone());
            log.sent_at.extend(sent_at.iter().map(|(bytes, at)| (bytes + sent.len(), *at)));
            log.sent.extend(sent);
        }),
        ("truthful certainty: request 3", |outcome| outcome.connections[0].decoded.push(3)),
        ("no leaks: UsageSnapshot", |outcome| outcome.snapshots[0].usage.peers[0].pending = 1),
        ("no spurious failure: request 1: response at", |outcome| {
            let start = outcome.start;
            outcome.connections[0].responses.push((1, start));
        }),
        ("no spurious failure: request 2: no cause", |outcome| outcome.connections[2].cut = None),
        ("response matching: request 0", |outcome| outcome.connections[0].responses.clear()),
        ("connection survival: connection 1", |outcome| {
            outcome.connections[1].dropped_at = Some(outcome.start)
        }),
        ("dial survival", |outcome| outcome.dials[0].ended = Some((outcome.start, DialResult::Dropped))),
        ("peer isolation: request 0", |outcome| delay(outcome, 5)),
        ("deadline: request 0", |outcome| delay(outcome, 2_000)),
        ("time accounting: request 0", |outcome| delay(outcome, 2)),
        ("no late write: request 0", |outcome| {
            for (_, at) in &mut outcome.connections[0].sent_at {
                *at += Duration::from_secs(3);
            }
        }),
    ];
    let schedule = schedule();
    for (violation, change) in changes {
        let mut outcome = run(&schedule);
        change(&mut outcome);
        let found = check(&schedule, &outcome);
        assert!(found.iter().any(|found| found.starts_with(violation)), "{violation} is not in {found:#?}");
    }
}

type Change = fn(&mut Outcome);

fn delay(outcome: &mut Outcome, ms: u64) {
    outcome.requests[0].as_mut().expect("a finished request").ended += Duration::from_millis(ms);
}

/// A request with a response, one without, one whose connection is lost, one that does not start, and one to
/// a peer that responds at once.
fn schedule() -> Schedule {
    let plain = RequestPlan {
        peer: 0,
        at: 0,
        kind: RequestKind::Call,
        class: Class::Data,
        body: 50,
        budget: Some(1_500),
        start_by: None,
        admission: Admission::Refuse,
        dropped: None,
        signing: SigningPlan::AtOnce,
        response: ResponsePlan::After(0),
    };
    let requests = vec![
        plain,
        RequestPlan { response: ResponsePlan::Never, budget: Some(50), ..plain },
        RequestPlan { response: ResponsePlan::Never, peer: 1, ..plain },
        RequestPlan { budget: Some(0), ..plain },
        RequestPlan { peer: 2, ..plain },
    ];
    let cut = Cut { time: CutTime::After(20), kind: CutKind::Fin };
    let closing =
        PeerPlan { cuts: vec![Some(cut)], dials: vec![DialPlan::ConnectsAfter(5)], ..PeerPlan::healthy() };
    let settings = Settings {
        retire: RetirePolicy::OnSilence,
        limit: 100,
        max_idle: 100_000,
        max_drain: 800,
        max_tombstones: 4_096,
        opaques: 1 << 32,
        first_opaque: 0,
        pipe_bytes: 1 << 16,
    };
    let peers = vec![PeerPlan::healthy(), closing, PeerPlan::healthy()];
    Schedule { peers, requests, settings, shutdown: Shutdown::Closed }
}
