//! The open loop: requests are due at a fixed rate, whether or not those before them got their response.
//!
//! A fixed number of callers take the due requests in order. With a task for each request, a pause of a
//! millisecond would overflow the local queue of the runtime's worker, which holds 256 tasks. The rest would
//! starve in the shared queue, and the times would be those of the scheduler.

use std::{
    mem,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use rocketmq_bench_client::{TIMED, announce_first_response, measure};
use tokio::{sync::Semaphore, task::JoinSet};

use crate::{ClientOptions, Measurement, Result, clients::Multiplexed};

/// Sends `rate` requests per second, spread over `callers`.
///
/// Times start when a request is due, so they include the wait for a free caller, and the delay of the
/// pacing: up to [`TICK`] and the wake-up.
pub(crate) async fn run<C: Multiplexed>(
    options: &ClientOptions,
    rate: u64,
    mut callers: Vec<C>,
) -> Result<Measurement> {
    for caller in &mut callers {
        caller.call().await?;
    }
    announce_first_response();
    let schedule = Arc::new(Schedule::new(rate));
    let callers = callers.iter().cycle().take(options.load.in_flight).cloned();
    let mut tasks = JoinSet::from_iter(callers.map(|caller| Arc::clone(&schedule).call_when_due(caller)));
    let (count, mut released) = (|| schedule.responses.load(Ordering::Relaxed), 0);
    let measurement = measure(options, None, count, |time| {
        schedule.times().clear();
        let end = Instant::now() + time;
        while Instant::now() < end {
            let due = (schedule.start.elapsed().as_secs_f64() * schedule.rate) as usize;
            let (schedule, count) = (Arc::clone(&schedule), due - mem::replace(&mut released, due));
            // In a task, so that the runtime is woken once for all callers.
            tokio::spawn(async move { schedule.due.add_permits(count) });
            thread::sleep(TICK);
        }
    })?;
    if let Some(failed) = tasks.try_join_next() {
        failed??;
    }
    let times = mem::take(&mut *schedule.times());
    Ok(measurement.with_times(times))
}

struct Schedule {
    start: Instant,
    /// Requests per second.
    rate: f64,
    /// A permit for each request that is due and not sent.
    due: Semaphore,
    sent: AtomicU64,
    responses: AtomicU64,
    times: Mutex<Vec<u64>>,
}

impl Schedule {
    fn new(rate: u64) -> Self {
        let (sent, responses, times) = Default::default();
        Self { start: Instant::now(), rate: rate as f64, due: Semaphore::new(0), sent, responses, times }
    }

    /// Ends only if a call fails.
    async fn call_when_due(self: Arc<Self>, mut caller: impl Multiplexed) -> Result<()> {
        loop {
            self.due.acquire().await?.forget();
            let number = self.sent.fetch_add(1, Ordering::Relaxed) + 1;
            caller.call().await?;
            self.responses.fetch_add(1, Ordering::Relaxed);
            if number.is_multiple_of(TIMED) {
                let due_at = self.start + Duration::from_secs_f64(number as f64 / self.rate);
                self.times().push(due_at.elapsed().as_nanos() as u64);
            }
        }
    }

    fn times(&self) -> MutexGuard<'_, Vec<u64>> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The interval at which due requests are released.
const TICK: Duration = Duration::from_micros(100);
