//! Random operations on the table and on a model of it, which is a plain list.

use proptest::prelude::*;

use super::*;

/// One operation; the index picks one of the records registered so far.
#[derive(Clone, Debug)]
enum Step {
    Register,
    Write(prop::sample::Index),
    Respond(prop::sample::Index),
    End(Cancellation, prop::sample::Index),
    EvictUntil(u64),
    EvictBeyond(usize),
    CheckSilence,
    Retire,
}

fn step() -> impl Strategy<Value = Step> {
    let index = any::<prop::sample::Index>;
    prop_oneof![
        4 => Just(Step::Register),
        4 => index().prop_map(Step::Write),
        3 => index().prop_map(Step::Respond),
        2 => index().prop_map(|at| Step::End(Cancellation::DeadlineExpired, at)),
        2 => index().prop_map(|at| Step::End(Cancellation::Dropped, at)),
        1 => (0..100u64).prop_map(Step::EvictUntil),
        1 => (0..5usize).prop_map(Step::EvictBeyond),
        1 => Just(Step::CheckSilence),
        1 => Just(Step::Retire),
    ]
}

/// The state of a record in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Queued,
    Written,
    Tombstone { at: u64, checked: bool },
    Succeeded,
    Failed,
}

/// The table under test and its model.
struct Comparison {
    test: TestTable,
    model: Vec<(Arc<RequestRecord>, Expected)>,
    accepting: bool,
    /// The silence check of the tombstones evicted beyond the limit.
    evicted: Option<u64>,
}

impl Comparison {
    fn new(first_opaque: i32) -> Self {
        let test = TestTable::with_opaques(first_opaque, 1 << 32);
        Self { test, model: Vec::new(), accepting: true, evicted: None }
    }

    fn apply(&mut self, step: &Step, ms: u64) {
        let now = self.test.at(ms);
        match step {
            Step::Register => self.register(now),
            Step::Write(at) => {
                if let Some((record, expected)) = self.pick(at)
                    && *expected == Expected::Queued
                {
                    assert!(record.offer(now).is_some());
                    record.settle(Accepted::All, now);
                    *expected = Expected::Written;
                }
            }
            Step::Respond(at) => self.respond(at, ms),
            Step::End(end, at) => self.end(*end, at, ms),
            Step::EvictUntil(until) => {
                let until = (*until).min(ms);
                self.test.table.evict_until(Some(self.test.at(until)));
                for (_, expected) in &mut self.model {
                    if matches!(expected, Expected::Tombstone { at, .. } if *at <= until) {
                        *expected = Expected::Failed;
                    }
                }
            }
            Step::EvictBeyond(most) => self.evict_beyond(*most),
            Step::CheckSilence => {
                let mut due = self.evicted.take_if(|at| *at <= ms).map(|at| self.test.at(at));
                for (_, expected) in &mut self.model {
                    if let Expected::Tombstone { at, checked } = expected
                        && !*checked
                        && *at + CHECK_AFTER <= ms
                    {
                        (due, *checked) = (due.max(Some(self.test.at(*at + CHECK_AFTER))), true);
                    }
                }
                assert_eq!(self.test.table.take_silence_check(now), due);
            }
            Step::Retire => {
                let retired = self.test.table.retire(RetireReason::Idle, now);
                assert_eq!(retired, mem::take(&mut self.accepting));
            }
        }
    }

    fn register(&mut self, now: Instant) {
        let opaque = self.test.table.next_opaque().expect("opaques are left");
        let record = self.test.fixture.record(opaque.0, self.test.fixture.terms(60_000));
        match self.test.table.register(&record, now) {
            Ok(_) => {
                assert!(self.accepting);
                self.model.push((record, Expected::Queued));
            }
            Err(refused) => assert_eq!((refused, self.accepting), (Refused::Retired, false)),
        }
    }

    fn respond(&mut self, at: &prop::sample::Index, ms: u64) {
        let Some((record, _)) = self.pick(at) else { return };
        let response = response(record.opaque.0);
        let (unmatched, change) = self.test.table.complete_one(response, self.test.at(ms));
        let accepting = self.accepting;
        let Some((_, expected)) = self.pick(at) else { return };
        let (predicted, next) = match *expected {
            Expected::Written => (None, Expected::Succeeded),
            Expected::Tombstone { at, .. } => {
                (Some(Unmatched::Late { by: Duration::from_millis(ms - at) }), Expected::Failed)
            }
            other => (Some(Unmatched::Unsolicited { ever_used: true }), other),
        };
        *expected = next;
        let drained = !accepting && self.count(|expected| expected.is_pending()) == 0;
        assert_eq!((unmatched, change == Change::NotifyKeeper), (predicted, drained));
    }

    /// Applies the effect of a cancellation to the table, as a connection does.
    fn end(&mut self, end: Cancellation, at: &prop::sample::Index, ms: u64) {
        let Some((record, expected)) = self.pick(at) else { return };
        let record = Arc::clone(record);
        let expected = *expected;
        let now = self.test.at(ms);
        let next = match record.cancel(end, now) {
            Effect::Withdrawn => {
                self.test.table.remove(&record, Removal::Failed);
                Expected::Failed
            }
            Effect::Tombstone { written } => {
                let check_at = now + Duration::from_millis(CHECK_AFTER);
                assert!(written.is_some());
                self.test.table.add_tombstone(&record, Some(check_at), now);
                Expected::Tombstone { at: ms, checked: false }
            }
            Effect::None => expected,
            other => panic!("{other:?} of a record that is {expected:?}"),
        };
        if let Some((_, expected)) = self.pick(at) {
            *expected = next;
        }
    }

    fn evict_beyond(&mut self, most: usize) {
        let evicted = self.test.table.evict_beyond(most);
        let mut abandoned = Vec::new();
        for (record, expected) in &mut self.model {
            if let Expected::Tombstone { at, checked } = *expected {
                abandoned.push((at, checked, record.opaque.0, expected));
            }
        }
        abandoned.sort_by_key(|(at, ..)| *at);
        let excess = abandoned.len().saturating_sub(most);
        let mut opaques = Vec::new();
        for (at, checked, opaque, expected) in abandoned.into_iter().take(excess) {
            opaques.push(opaque);
            *expected = Expected::Failed;
            if !checked {
                self.evicted = self.evicted.or(Some(at + CHECK_AFTER));
            }
        }
        assert!(evicted.iter().map(|record| record.opaque.0).eq(opaques));
    }

    fn pick(&mut self, at: &prop::sample::Index) -> Option<&mut (Arc<RequestRecord>, Expected)> {
        if self.model.is_empty() { None } else { Some(at.get_mut(&mut self.model)) }
    }

    fn count(&self, is: impl Fn(&Expected) -> bool) -> u64 {
        self.model.iter().filter(|(_, expected)| is(expected)).count() as u64
    }

    fn check(&self) {
        let abandoned = self.count(|expected| matches!(expected, Expected::Tombstone { .. }));
        let succeeded = self.count(|expected| *expected == Expected::Succeeded);
        let failed = self.count(|expected| *expected == Expected::Failed) + abandoned;
        let pending = self.count(Expected::is_pending);
        assert_eq!(self.test.counts(), [pending, abandoned, succeeded, failed]);
        assert_eq!(self.test.table.pending() as u64, pending);
        assert!(self.test.listed() as u64 <= 2 * abandoned, "entries of removed tombstones are not kept");
    }
}

impl Expected {
    fn is_pending(&self) -> bool {
        matches!(self, Self::Queued | Self::Written)
    }
}

proptest! {
    #[test]
    fn the_table_agrees_with_the_model_and_releases_every_record(
        steps in prop::collection::vec(step(), 1..60),
        first_opaque in prop::sample::select(vec![0, i32::MAX - 5, -3]),
    ) {
        let mut comparison = Comparison::new(first_opaque);
        for (ms, step) in (1..).zip(&steps) {
            comparison.apply(step, ms);
            comparison.check();
        }
        let Comparison { test, model, .. } = comparison;
        let [pending, _, succeeded, failed] = test.counts();
        test.table.close();
        for record in test.table.drain() {
            record.close(&crate::CloseCause::EndOfStream, test.at(1_000));
        }
        prop_assert_eq!(test.counts(), [0, 0, succeeded, failed + pending]);
        prop_assert_eq!(succeeded + failed + pending, model.len() as u64);
        prop_assert!(model.iter().all(|(record, _)| Arc::strong_count(record) == 1));
        test.fixture.assert_idle();
    }
}

/// The time from a tombstone to its silence check, in milliseconds.
const CHECK_AFTER: u64 = 10;
