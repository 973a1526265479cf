//! The cost of many subscriptions, counted in allocated bytes. Each walk over all of them allocates in
//! proportion to their number.

use allocation_counter::measure;
use rocketmq_client::{MessageFilter, MessageQueue};
use tokio::{runtime::Builder, time::sleep};

use crate::support::{
    group_network::{Cluster, GROUP, started},
    values::SECOND,
    wall_clock::PausedWallClock,
};

/// The bytes that a member with this many `topics` and its brokers allocate, from its start until each route
/// has been refreshed.
fn allocated(topics: usize) -> u64 {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    let counted = measure(|| {
        runtime.block_on(async {
            let _wall_clock = PausedWallClock::enter();
            let cluster = Cluster::default();
            let mut builder =
                cluster.distant_host().client().build().expect("valid settings").group_consumer(GROUP);
            for topic in (0..topics).map(|topic| format!("topic-{topic}")) {
                cluster.fill(&MessageQueue::new(&*topic, "a", 0), 0);
                builder = builder.subscribe(topic, MessageFilter::All);
            }
            let member = started(builder).await;
            sleep(35 * SECOND).await;
            assert!(member.assignment().len() >= topics);
        });
    });
    counted.bytes_total
}

#[test]
#[ignore = "long: tests/run has it"]
fn ten_times_the_subscriptions_cost_about_ten_times_as_much() {
    let [few, many] = [50, 500].map(allocated);
    assert!(many < 12 * few, "{many} bytes against {few}");
}
