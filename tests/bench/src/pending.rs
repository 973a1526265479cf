//! Requests that never get a response, and the memory that each of them holds.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use crate::{CounterProbe, Result, clients::Multiplexed};

/// Leaves `count` requests without a response, each in a task of its own. Returns the heap bytes that each
/// holds, if allocations are counted.
pub(crate) async fn add<C: Multiplexed>(
    mut caller: C,
    count: usize,
    probe: Option<CounterProbe>,
) -> Result<Option<f64>> {
    if count == 0 {
        return Ok(None);
    }
    caller.call().await?;
    let live_bytes = || probe.map(|probe| probe().live_bytes);
    let before = live_bytes();
    let without_response = caller.clone().without_response();
    let sent = Arc::new(AtomicUsize::new(0));
    for spawned in 1..=count {
        let (mut pending, counter) = (without_response.clone(), Arc::clone(&sent));
        tokio::spawn(async move {
            counter.fetch_add(1, Ordering::Relaxed);
            pending.call().await
        });
        // Small batches, so that the buffers that grow with a batch do not.
        if spawned.is_multiple_of(BATCH) || spawned == count {
            while sent.load(Ordering::Relaxed) < spawned {
                thread::sleep(Duration::from_micros(20));
            }
            // Frames are sent in order, so after this response the server has all requests before it.
            caller.call().await?;
        }
    }
    Ok(live_bytes().zip(before).map(|(after, before)| (after - before) as f64 / count as f64))
}

const BATCH: usize = 64;
