use Evidence::{Inconclusive, Overloaded, Responded, Unreachable};
use Health::{Degraded, Healthy};
use proptest::prelude::*;

use super::*;

const MS: Duration = Duration::from_millis(1);
const S: Duration = Duration::from_secs(1);

/// One broker, and a manual clock.
struct One {
    table: HealthTable,
    broker: BrokerAddress,
    now: Instant,
}

impl One {
    fn new() -> Self {
        Self { table: HealthTable::default(), broker: address("a", "a:1"), now: Instant::now() }
    }

    fn after(&mut self, pause: Duration, evidence: Evidence) -> &mut Self {
        self.now += pause;
        self.table.record(&self.broker, evidence, self.now);
        self
    }

    fn current(&self) -> Health {
        self.health_after(Duration::ZERO)
    }

    fn health_after(&self, pause: Duration) -> Health {
        self.table.health(&self.broker.name, &self.broker.peer, self.now + pause)
    }

    /// How long the broker remains unhealthy without further evidence.
    fn unhealthy_for(&self) -> Duration {
        let seconds = (0..100).find(|seconds| self.health_after(*seconds * S) == Healthy);
        seconds.expect("every cool-down ends") * S
    }

    fn until_probe(&mut self) -> Option<Duration> {
        self.table.until_probe(&self.broker, self.now)
    }
}

fn address(name: &str, peer: &str) -> BrokerAddress {
    BrokerAddress { name: name.into(), peer: peer.parse().unwrap() }
}

#[test]
fn successive_cool_downs_double_up_to_their_limit() {
    let mut one = One::new();
    let mut durations = Vec::new();
    for _ in 0..6 {
        one.after(Duration::ZERO, Overloaded);
        assert_eq!(one.current(), Degraded);
        durations.push(one.unhealthy_for());
        one.now += one.unhealthy_for();
    }
    assert_eq!(durations, [2 * S, 4 * S, 8 * S, 16 * S, 30 * S, 30 * S]);
    // After a long healthy time the cool-downs start at their minimum.
    one.after(60 * S, Overloaded);
    assert_eq!(one.unhealthy_for(), 2 * S);
}

#[test]
fn many_failures_at_once_cause_one_cool_down() {
    let mut one = One::new();
    for _ in 0..64 {
        one.after(Duration::ZERO, Overloaded);
    }
    assert_eq!(one.unhealthy_for(), 2 * S);
}

#[test]
fn a_response_ends_the_first_cool_down_at_once_and_a_later_one_after_the_duration_before() {
    for evidence in [Overloaded, Unreachable] {
        let mut one = One::new();
        one.after(Duration::ZERO, evidence).after(100 * MS, Responded);
        assert_eq!(one.current(), Healthy);
        for expected in [2 * S, 4 * S, 8 * S, 16 * S, 30 * S, 30 * S] {
            one.after(Duration::ZERO, evidence).after(Duration::ZERO, Responded);
            assert_eq!((one.current(), one.unhealthy_for()), (Degraded, expected), "{evidence:?}");
            one.now += expected;
        }
    }
}

#[test]
fn a_broker_that_was_unreachable_for_longer_is_healthy_with_its_first_response() {
    let mut one = One::new();
    for _ in 0..3 {
        one.after(Duration::ZERO, Unreachable).after(9 * S, Unreachable).after(9 * S, Responded);
        assert_eq!(one.current(), Healthy);
    }
}

#[test]
fn an_unreachable_broker_is_probed_at_once_and_then_every_two_seconds_until_it_responds() {
    let mut one = One::new();
    assert_eq!(one.until_probe(), None);
    one.after(Duration::ZERO, Unreachable);
    for _ in 0..3 {
        assert_eq!(one.until_probe(), Some(Duration::ZERO));
        assert_eq!(one.until_probe(), Some(2 * S));
        one.after(S, Unreachable);
        assert_eq!((one.until_probe(), one.health_after(9 * S)), (Some(S), Health::Unreachable));
        one.now += S;
    }
    one.after(Duration::ZERO, Responded);
    assert_eq!(one.until_probe(), None);
}

#[test]
fn an_inconclusive_request_leaves_the_broker_healthy_and_requests_a_probe() {
    let mut one = One::new();
    one.after(Duration::ZERO, Inconclusive);
    assert_eq!((one.current(), one.table.is_all_healthy(one.now)), (Healthy, false));
    assert_eq!((one.until_probe(), one.until_probe()), (Some(Duration::ZERO), None));
    // Callers that never wait long enough do not cause more probes.
    one.after(100 * MS, Inconclusive);
    assert_eq!(one.until_probe(), Some(1_900 * MS));
}

#[test]
fn a_degraded_broker_is_not_probed() {
    assert_eq!(One::new().after(Duration::ZERO, Overloaded).until_probe(), None);
}

#[test]
fn one_task_at_a_time_probes_a_broker() {
    let mut one = One::new();
    one.after(Duration::ZERO, Unreachable);
    let targets = one.table.take_unprobed(one.now);
    assert_eq!((targets.len(), one.table.take_unprobed(one.now).len()), (1, 0));
    drop(targets);
    assert_eq!(one.table.take_unprobed(one.now).len(), 1);
}

#[test]
fn a_moved_broker_is_healthy_and_so_is_another_one_at_its_old_address() {
    let mut one = One::new();
    one.after(Duration::ZERO, Unreachable);
    for (name, peer, expected) in
        [("a", "a:1", Health::Unreachable), ("a", "moved:1", Healthy), ("b", "a:1", Healthy)]
    {
        let broker = address(name, peer);
        assert_eq!(one.table.health(&broker.name, &broker.peer, one.now), expected);
    }
}

#[test]
fn records_of_ten_thousand_brokers_are_removed_when_they_have_no_effect() {
    let mut health = HealthTable::default();
    let mut now = Instant::now();
    for number in 0..10_000 {
        health.record(&address("a", &format!("a{number}:1")), Unreachable, now);
        now += S;
    }
    assert!(health.0.len() < 20, "{}", health.0.len());
}

fn evidence() -> impl Strategy<Value = (u64, Evidence)> {
    let evidence = prop_oneof![Just(Responded), Just(Overloaded), Just(Unreachable), Just(Inconclusive)];
    (0..40_000u64, evidence)
}

proptest! {
    #[test]
    fn no_broker_is_excluded_for_good(history in prop::collection::vec(evidence(), 0..60)) {
        let mut one = One::new();
        for (pause, evidence) in history {
            one.after(Duration::from_millis(pause), evidence);
            prop_assert!(one.unhealthy_for() <= 30 * S);
            prop_assert!(one.until_probe().is_none_or(|wait| wait <= PROBE_INTERVAL));
        }
    }
}
