//! The pool of tasks that execute handlers. Each loop in `run.rs` owns one pool.
//!
//! Starting and ending a task costs more than a quick handler, so a task takes one job after the other. There
//! is no queue of jobs: each goes to an idle worker or to a new one, and never waits for another job.

use std::{
    future::poll_fn,
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use tokio::{
    task::JoinSet,
    time::{Sleep, sleep},
};

use crate::runtime::sync::{Mutex, MutexGuard};

/// The workers for jobs of the type `J`. Dropping the pool aborts them.
pub(super) struct WorkerPool<J> {
    state: Arc<Mutex<PoolState<J>>>,
    tasks: JoinSet<()>,
    /// When the idle workers are dismissed next. A pool without workers sets no timer.
    next_dismissal: Option<Pin<Box<Sleep>>>,
}

/// A worker task's handle to the pool.
pub(super) struct Worker<J> {
    state: Arc<Mutex<PoolState<J>>>,
    mailbox: Arc<Mutex<Mailbox<J>>>,
    is_busy: bool,
}

/// Where a worker finds its next job. A channel for each job would allocate, and copy the job often.
enum Mailbox<J> {
    Empty,
    Full(J),
    /// The worker is dismissed, or has ended.
    Closed,
}

struct IdleWorker<J> {
    mailbox: Arc<Mutex<Mailbox<J>>>,
    waker: Waker,
}

struct PoolState<J> {
    workers: usize,
    idle: Vec<IdleWorker<J>>,
    /// Set while the owner of the pool waits for a job to end.
    owner: Option<Waker>,
}

impl<J> WorkerPool<J> {
    pub(super) fn new() -> Self {
        let state = PoolState { workers: 0, idle: Vec::new(), owner: None };
        Self { state: Arc::new(Mutex::new(state)), tasks: JoinSet::new(), next_dismissal: None }
    }

    /// Passes `job` to an idle worker. If there is none, spawns the future that `work` returns.
    pub(super) fn start<F>(&mut self, job: J, work: impl FnOnce(Worker<J>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        while let Some(idle) = self.take_idle() {
            let mut mailbox = idle.mailbox.lock();
            if matches!(*mailbox, Mailbox::Closed) {
                // The worker was dropped when its runtime shut down.
                continue;
            }
            *mailbox = Mailbox::Full(job);
            drop(mailbox);
            return idle.waker.wake();
        }
        self.reap();
        self.state.lock().workers += 1;
        let mailbox = Arc::new(Mutex::new(Mailbox::Full(job)));
        let worker = Worker { state: Arc::clone(&self.state), mailbox, is_busy: false };
        // Tokio moves a task's future about ten times, which costs more than boxing it.
        self.tasks.spawn(Box::pin(work(worker)));
    }

    /// Takes the most recently used idle worker, whose memory is most likely still cached.
    fn take_idle(&self) -> Option<IdleWorker<J>> {
        self.state.lock().idle.pop()
    }

    /// Ready once fewer than `limit` workers are busy.
    pub(super) fn poll_below(&self, limit: usize, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        // A worker that has ended with its runtime may still be listed as idle.
        if state.workers.saturating_sub(state.idle.len()) < limit {
            return Poll::Ready(());
        }
        state.owner = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Ends the idle workers at intervals, so that a quiet consumer has none. The owner calls this whenever
    /// it waits for a job.
    pub(super) fn poll_dismissal(&mut self, cx: &mut Context<'_>) {
        while !self.tasks.is_empty() {
            let due = self.next_dismissal.get_or_insert_with(|| Box::pin(sleep(DISMISSAL_INTERVAL)));
            if due.as_mut().poll(cx).is_pending() {
                return;
            }
            self.next_dismissal = None;
            self.dismiss_idle();
            self.reap();
        }
    }

    /// Waits until all jobs and all workers have ended.
    pub(super) async fn finish(&mut self) {
        poll_fn(|cx| self.poll_below(1, cx)).await;
        self.dismiss_idle();
        while self.tasks.join_next().await.is_some() {}
    }

    fn dismiss_idle(&self) {
        let idle = mem::take(&mut self.state.lock().idle);
        for worker in idle {
            *worker.mailbox.lock() = Mailbox::Closed;
            worker.waker.wake();
        }
    }

    /// Frees the memory of the tasks that have ended.
    fn reap(&mut self) {
        while self.tasks.try_join_next().is_some() {}
    }
}

impl<J> Worker<J> {
    /// Marks the previous job as done, and waits for the next. Returns `None` if the worker should exit. The
    /// worker's task must await this directly, because only the first poll's waker is kept.
    pub(super) fn next(&mut self) -> impl Future<Output = Option<J>> {
        poll_fn(|cx| {
            if mem::take(&mut self.is_busy) {
                let idle = IdleWorker { mailbox: Arc::clone(&self.mailbox), waker: cx.waker().clone() };
                let mut state = self.state.lock();
                state.idle.push(idle);
                unlock_and_wake(state);
                return Poll::Pending;
            }
            match mem::replace(&mut *self.mailbox.lock(), Mailbox::Empty) {
                Mailbox::Full(job) => {
                    self.is_busy = true;
                    Poll::Ready(Some(job))
                }
                // A spurious wake-up, from a timer or waker that an earlier job left behind.
                Mailbox::Empty => Poll::Pending,
                Mailbox::Closed => Poll::Ready(None),
            }
        })
    }
}

/// Frees the worker's slot, even if the worker panicked or was aborted.
impl<J> Drop for Worker<J> {
    fn drop(&mut self) {
        // Dropping a job runs application code, so the job is dropped last, with no lock held.
        let _unstarted = mem::replace(&mut *self.mailbox.lock(), Mailbox::Closed);
        let mut state = self.state.lock();
        state.workers -= 1;
        unlock_and_wake(state);
    }
}

fn unlock_and_wake<J>(mut state: MutexGuard<'_, PoolState<J>>) {
    let owner = state.owner.take();
    drop(state);
    if let Some(owner) = owner {
        owner.wake();
    }
}

/// How often idle workers are stopped. A busy consumer reuses its workers, and an idle one frees them within
/// this time.
const DISMISSAL_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use tokio::{
        runtime::Handle,
        time::{Instant, timeout},
    };

    use super::*;

    /// A job is the number of seconds that it takes. Zero panics.
    async fn work(mut worker: Worker<u64>) {
        while let Some(seconds) = worker.next().await {
            assert_ne!(seconds, 0, "a planted panic");
            sleep(Duration::from_secs(seconds)).await;
        }
    }

    fn alive_tasks() -> usize {
        Handle::current().metrics().num_alive_tasks()
    }

    #[tokio::test(start_paused = true)]
    async fn no_job_waits_while_there_is_room_and_workers_are_reused() {
        for (limit, jobs, tasks, seconds) in [
            (1, [1, 1, 1, 1], 1, 4),
            (2, [9, 1, 1, 1], 2, 9),
            (2, [1, 1, 1, 9], 2, 10),
            (9, [1, 2, 3, 4], 4, 4),
            (1, [1, 0, 0, 1], 1, 2),
        ] {
            let mut pool = WorkerPool::new();
            let began = Instant::now();
            for job in jobs {
                poll_fn(|cx| pool.poll_below(limit, cx)).await;
                pool.start(job, work);
            }
            assert_eq!(pool.tasks.len(), tasks, "{jobs:?}");
            pool.finish().await;
            assert_eq!((began.elapsed().as_secs(), alive_tasks()), (seconds, 0), "{jobs:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_pool_keeps_only_its_busy_workers_and_at_last_no_timer() {
        let mut pool = WorkerPool::new();
        [1, 1, 15].into_iter().for_each(|job| pool.start(job, work));
        for busy in [1, 0] {
            let quiet = poll_fn(|cx| {
                pool.poll_dismissal(cx);
                Poll::<()>::Pending
            });
            timeout(Duration::from_secs(10), quiet).await.unwrap_err();
            assert_eq!((alive_tasks(), pool.next_dismissal.is_some()), (busy, busy > 0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_job_goes_to_a_new_worker_if_the_idle_one_is_gone() {
        let mut pool = WorkerPool::new();
        pool.start(1, work);
        poll_fn(|cx| pool.poll_below(1, cx)).await;
        pool.tasks.shutdown().await;
        let began = Instant::now();
        pool.start(5, work);
        pool.finish().await;
        assert_eq!(began.elapsed().as_secs(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_worker_that_is_woken_without_a_job_counts_once() {
        let mut pool = WorkerPool::new();
        pool.start(1, work);
        poll_fn(|cx| pool.poll_below(1, cx)).await;
        pool.state.lock().idle[0].waker.wake_by_ref();
        sleep(Duration::from_secs(1)).await;
        assert_eq!((pool.state.lock().idle.len(), alive_tasks()), (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn dropping_the_pool_ends_busy_and_idle_workers() {
        let mut pool = WorkerPool::new();
        [1, 99].into_iter().for_each(|job| pool.start(job, work));
        poll_fn(|cx| pool.poll_below(2, cx)).await;
        drop(pool);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(alive_tasks(), 0);
    }
}
