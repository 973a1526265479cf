use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::protocol::{json::JsonBody, route::TopicRoute};

/// A route with three queues at broker a, two at b and one at c. The first turn is 0.
fn route() -> PublishRoute {
    let text = br#"{"brokerDatas":[
            {"brokerName":"a","brokerAddrs":{"0":"a:1"}},
            {"brokerName":"b","brokerAddrs":{"0":"b:1"}},
            {"brokerName":"c","brokerAddrs":{"0":"c:1"}}],
        "queueDatas":[
            {"brokerName":"a","perm":6,"writeQueueNums":3},
            {"brokerName":"b","perm":6,"writeQueueNums":2},
            {"brokerName":"c","perm":6,"writeQueueNums":1}]}"#;
    PublishRoute::of(&"t".into(), &TopicRoute::parse(text).unwrap(), Arc::default()).unwrap()
}

const HEALTHY: RouteHealth = RouteHealth::all_healthy();

fn backoff() -> RetryPauses {
    RetryPauses { min_dial: Duration::from_millis(100), max_dial: Duration::from_secs(5) }
}

fn name(pick: Option<Pick>) -> String {
    pick.map_or("none".into(), |pick| format!("{}{}", route().brokers()[pick.index].name(), pick.queue_id))
}

#[test]
fn first_attempts_use_all_queues_in_turn() {
    let route = route();
    let tried = TriedBrokers::default();
    let picks: Vec<_> = (0..7).map(|_| name(tried.pick(&route, route.take_turn(), &HEALTHY))).collect();
    assert_eq!(picks, ["a0", "a1", "a2", "b0", "b1", "c0", "a0"]);
}

#[test]
fn untried_brokers_come_first_and_then_those_that_are_ready_first() {
    let route = route();
    let mut tried = TriedBrokers::default();
    let now = Instant::now();
    let pick = |tried: &TriedBrokers| {
        tried
            .pick(&route, 1, &HEALTHY)
            .map(|pick| (route.brokers()[pick.index].name().to_string(), pick.ready_at))
    };
    let ready = |name: &str, pause| Some((name.to_owned(), Some(now + Duration::from_millis(pause))));
    assert_eq!(name(tried.pick(&route, 1, &HEALTHY)), "a1");
    tried.record(&route.brokers()[0].address(), RetryAfter::FailedDial, now, &backoff());
    assert_eq!(name(tried.pick(&route, 1, &HEALTHY)), "b1");
    tried.record(
        &route.brokers()[1].address(),
        RetryAfter::Backoff(Duration::from_millis(7)),
        now,
        &backoff(),
    );
    assert_eq!(name(tried.pick(&route, 1, &HEALTHY)), "c0");
    tried.record(&route.brokers()[2].address(), RetryAfter::Never, now, &backoff());
    assert_eq!(pick(&tried), ready("b", 7));
    tried.record(&route.brokers()[1].address(), RetryAfter::Never, now, &backoff());
    assert_eq!(pick(&tried), ready("a", 100));
    tried.record(&route.brokers()[0].address(), RetryAfter::Never, now, &backoff());
    assert_eq!(pick(&tried), None);
}

#[test]
fn failed_dials_of_one_send_pause_longer_each_time() {
    let route = route();
    let mut tried = TriedBrokers::default();
    let now = Instant::now();
    let requested = MessageQueue::new("t", "a", 0);
    for pause in [100, 200, 400] {
        tried.record(&route.brokers()[0].address(), RetryAfter::FailedDial, now, &backoff());
        let ready_at = tried.pick_requested(&route, &requested).unwrap().ready_at;
        assert_eq!(ready_at, Some(now + Duration::from_millis(pause)));
    }
}

#[test]
fn a_requested_queue_is_used_while_it_exists_and_its_broker_is_usable() {
    let route = route();
    let mut tried = TriedBrokers::default();
    let now = Instant::now();
    for (broker, id, expected) in [("b", 1, "b1"), ("b", 2, "none"), ("x", 0, "none")] {
        assert_eq!(name(tried.pick_requested(&route, &MessageQueue::new("t", broker, id))), expected);
    }
    tried.record(&route.brokers()[1].address(), RetryAfter::Never, now, &backoff());
    assert_eq!(name(tried.pick_requested(&route, &MessageQueue::new("t", "b", 1))), "none");
}

#[test]
fn a_broker_that_is_not_usable_any_more_is_no_alternative() {
    let route = route();
    let mut tried = TriedBrokers::default();
    let now = Instant::now();
    let alternative = |tried: &TriedBrokers| tried.pick(&route, 0, &HEALTHY).unwrap().alternative;
    tried.record(&route.brokers()[1].address(), RetryAfter::Never, now, &backoff());
    assert_eq!(alternative(&tried), Alternative::Available);
    tried.record(&route.brokers()[2].address(), RetryAfter::Never, now, &backoff());
    assert_eq!(alternative(&tried), Alternative::Unavailable);
}

/// The order in which a send with `turn` tries the brokers a, b and c, each once, with the alternative at
/// each attempt.
fn order(turn: u64, health: [Health; 3]) -> Vec<(String, Alternative)> {
    let route = route();
    let mut tried = TriedBrokers::default();
    let now = Instant::now();
    let health = RouteHealth::from_iter(health);
    iter::from_fn(|| {
        let pick = tried.pick(&route, turn, &health)?;
        tried.record(&route.brokers()[pick.index].address(), RetryAfter::Never, now, &backoff());
        Some((route.brokers()[pick.index].name().to_string(), pick.alternative))
    })
    .collect()
}

#[test]
fn healthy_brokers_come_first_then_degraded_ones_then_unreachable_ones() {
    use Alternative::{Available, Unavailable};
    use Health::{Degraded, Healthy, Unreachable};
    for (health, expected) in [
        ([Degraded, Healthy, Healthy], [("b", Available), ("c", Available), ("a", Unavailable)]),
        ([Unreachable, Degraded, Healthy], [("c", Available), ("b", Unavailable), ("a", Unavailable)]),
        ([Unreachable, Unreachable, Healthy], [("c", Unavailable), ("a", Available), ("b", Unavailable)]),
        // If all brokers have the same health, the order is that of healthy ones.
        ([Degraded, Degraded, Degraded], [("a", Available), ("b", Available), ("c", Unavailable)]),
        ([Unreachable, Unreachable, Unreachable], [("a", Available), ("b", Available), ("c", Unavailable)]),
    ] {
        let expected = expected.map(|(name, alternative)| (name.to_owned(), alternative));
        assert_eq!(order(0, health), expected, "{health:?}");
    }
}

#[test]
fn the_turns_of_an_unreachable_broker_are_distributed_over_all_others() {
    use Health::{Healthy, Unreachable};
    let first = |turn| order(turn, [Unreachable, Healthy, Healthy])[0].0.clone();
    // Turns 0, 1, 2 and 6, 7, 8 belong to broker a.
    let instead: Vec<_> = [0, 1, 2, 6, 7, 8].map(first).into();
    assert_eq!(instead, ["b", "b", "b", "c", "c", "c"]);
}

#[test]
fn an_overloaded_broker_is_retried_before_an_unreachable_one() {
    let route = route();
    let mut tried = TriedBrokers::default();
    let now = Instant::now();
    let health = RouteHealth::from_iter([Health::Unreachable, Health::Degraded, Health::Unreachable]);
    for _ in 0..2 {
        let pick = tried.pick(&route, 0, &health).unwrap();
        assert_eq!(**route.brokers()[pick.index].name(), *"b");
        tried.record(&route.brokers()[pick.index].address(), RetryAfter::Overload, now, &backoff());
    }
}

proptest! {
    #[test]
    fn every_usable_broker_is_tried_whatever_its_health(
        turn in any::<u64>(),
        health in any::<[u8; 3]>(),
    ) {
        let of = |number| match number % 3 {
            0 => Health::Healthy,
            1 => Health::Degraded,
            _ => Health::Unreachable,
        };
        let mut asked: Vec<_> = order(turn, health.map(of)).into_iter().map(|(name, _)| name).collect();
        asked.sort();
        prop_assert_eq!(asked, ["a", "b", "c"]);
    }
}
