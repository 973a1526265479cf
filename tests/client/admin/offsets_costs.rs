//! The allocations of a call for the offsets of many queues.

use std::time::{Duration, SystemTime};

use allocation_counter::measure;
use rocketmq_client::{Client, EmbeddedBroker, FaultSite, OffsetResults, TimeBoundary};
use tokio::runtime::{Builder, Runtime};

/// A request needs its record in the transport, and its boxed future. A read that can take several requests
/// has a box, too.
#[test]
#[ignore = "long: tests/run has it"]
fn a_read_allocates_only_for_its_request_and_its_future() {
    // Only the allocations of this thread are counted.
    let other_threads = Runtime::new().unwrap();
    let broker = other_threads.block_on(EmbeddedBroker::start()).unwrap();
    broker.create_topic("orders", 512).unwrap();
    // Without the lists of offsets, each queue has a request.
    let refusals = ["code=202,answer=16:no", "code=208,answer=16:no"].map(|fault| fault.parse().unwrap());
    broker.set_faults(FaultSite::EveryBroker, refusals).unwrap();
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let _entered = runtime.enter();
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
    let offsets = client.offsets().timeout(Duration::from_secs(60));
    let queues = runtime.block_on(offsets.queues("orders")).unwrap();
    let now = SystemTime::now();

    let earliest = allocations_per_queue(&runtime, async || offsets.earliest(queues.clone()).await);
    let latest = allocations_per_queue(&runtime, async || offsets.latest(queues.clone()).await);
    let committed =
        allocations_per_queue(&runtime, async || offsets.committed("billing", queues.clone()).await);
    let at_time = allocations_per_queue(&runtime, async || {
        offsets.at_time(now, TimeBoundary::Lower, queues.clone()).await
    });
    assert_eq!([earliest, latest, committed, at_time], [2, 2, 3, 3]);
}

/// Rounds down, which leaves out what a call allocates once. The first call connects, and is not counted.
fn allocations_per_queue<T>(runtime: &Runtime, read: impl AsyncFn() -> OffsetResults<T>) -> u64 {
    let queues = runtime.block_on(read()).len() as u64;
    let counted = measure(|| assert!(runtime.block_on(read()).iter().all(|(_, result)| result.is_ok())));
    counted.count_total / queues
}
