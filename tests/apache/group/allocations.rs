//! Our strategies give each member the queues that Java's classes give it.

use rocketmq_client::{Allocation, AllocationStrategy as _, MessageQueue};
use rocketmq_tests::apache::run_java;

#[test]
fn each_strategy_has_the_results_of_java_also_for_ids_that_are_listed_twice() {
    for version in ["5.5.0", "4.9.7"] {
        let printed = run_java(version, "Allocations", &["300"]).unwrap_or_else(|error| panic!("{error}"));
        let (mut listed_twice, mut crowded) = (0, 0);
        for line in printed.lines().filter(|line| line.contains('\t')) {
            let cells: Vec<_> = line.split('\t').collect();
            let [topic, id, ids, all, average, circular, hashed] = cells[..] else { panic!("{line}") };
            let queues = |list: &str| -> Vec<_> {
                let names = list.split_whitespace().map(|queue| queue.split_once(':').unwrap());
                names.map(|(broker, id)| MessageQueue::new(topic, broker, id.parse().unwrap())).collect()
            };
            let (ids, all) = (Vec::from_iter(ids.split(' ').map(str::to_owned)), queues(all));
            for (strategy, share) in [
                (Allocation::Average, average),
                (Allocation::Circular, circular),
                (Allocation::ConsistentHash, hashed),
            ] {
                assert_eq!(strategy.allocate(id, &ids, &all), queues(share), "{version} {strategy:?} {line}");
            }
            listed_twice += usize::from(ids.iter().filter(|other| *other == id).count() > 1);
            crowded += usize::from(ids.len() > all.len());
        }
        assert!(listed_twice > 100 && crowded > 100, "{listed_twice} {crowded}");
    }
}
