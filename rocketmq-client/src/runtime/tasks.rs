//! The background tasks of a client, which are stopped together.
//!
//! They run in the builder's runtime, or else in that of their first use. If it has shut down or is not
//! driven, the next spawn uses the caller's runtime, and the next request restarts the tasks that were lost.
//! Handler workers, offset workers, batches and message queries are not among them: they run in their
//! caller's runtime.

use std::{
    future::Future,
    panic,
    sync::{
        Arc,
        atomic::{
            AtomicBool,
            Ordering::{AcqRel, Acquire, Release},
        },
    },
    time::Duration,
};

use futures_util::FutureExt;
use rocketmq_transport::{RequestDeadline, Transport};
use tokio::{
    runtime::Handle,
    sync::Notify,
    task::{JoinError, unconstrained},
    time::{sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::{TaskTracker, task_tracker::TaskTrackerToken},
};

use super::{
    futures::{BoxFuture, boxed},
    time::until,
};

/// Starts tasks in the runtime of the transport and stops them together. Cheap to clone.
///
/// A task holds clones of the parts that it uses, never the client itself. So the last handle of the client
/// can be dropped while tasks run, and [`stop_on_drop`](Self::stop_on_drop) stops them.
#[derive(Clone, Debug)]
pub(crate) struct BackgroundTasks {
    transport: Transport,
    stop: CancellationToken,
    running: TaskTracker,
    /// Cancelled when the client begins to shut down, or is dropped.
    shutdown: CancellationToken,
    finishing: TaskTracker,
}

/// A task that runs as long as its client is used. If its runtime shuts down, the client's next use restarts
/// it.
#[derive(Debug, Default)]
pub(crate) struct RestartableTask {
    state: Arc<TaskState>,
}

#[derive(Debug, Default)]
struct TaskState {
    is_running: AtomicBool,
    ended: Notify,
}

impl RestartableTask {
    pub(crate) fn is_running(&self) -> bool {
        // Pairs with the release in the drop of `Running`.
        self.state.is_running.load(Acquire)
    }

    /// Calls `ensure_running` now, and whenever the task has ended. It is for a caller that waits for the
    /// work of the task, perhaps in another runtime. Cancel safe.
    pub(crate) async fn keep_running(&self, ensure_running: impl Fn()) -> ! {
        loop {
            let ended = self.state.ended.notified();
            ensure_running();
            ended.await;
            // The old runtime is still dropping the task's children. The box keeps the future of each caller
            // small.
            Box::pin(sleep(STOP_LIMIT)).await;
        }
    }
}

impl BackgroundTasks {
    /// Creates an empty set of tasks that run in the runtime of `transport`.
    pub(crate) fn new(transport: Transport) -> Self {
        let stop = CancellationToken::new();
        let shutdown = stop.child_token();
        Self { transport, stop, running: TaskTracker::new(), shutdown, finishing: TaskTracker::new() }
    }

    /// Runs `task` until it completes or the client stops it, which can happen at any await point.
    ///
    /// The runtime may shut down before the first poll, so cleanup that must always happen belongs in a drop
    /// guard that the task owns.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(boxed(task));
    }

    fn spawn_boxed(&self, task: BoxFuture<'static, ()>) {
        let stop = self.stop.clone();
        let task = async move {
            stop.run_until_cancelled(task).await;
        };
        self.transport.spawn(self.running.track_future(task));
    }

    /// Runs `task` to completion, even if the client shuts down or is dropped. The task must have its own
    /// timeout.
    pub(crate) fn spawn_to_end(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed_to_end(boxed(task));
    }

    fn spawn_boxed_to_end(&self, task: BoxFuture<'static, ()>) {
        self.transport.spawn(self.finishing.track_future(task));
    }

    /// Returns a token that is cancelled when the client begins to shut down, or is dropped.
    pub(crate) fn shutdown_token(&self) -> CancellationToken {
        self.shutdown.child_token()
    }

    /// Returns a token that [`finish`](Self::finish) waits for, until it is dropped.
    pub(crate) fn finishing_token(&self) -> TaskTrackerToken {
        self.finishing.token()
    }

    /// Begins the shutdown, and waits until `deadline` for the tasks from
    /// [`spawn_to_end`](Self::spawn_to_end).
    pub(crate) async fn finish(&self, deadline: RequestDeadline) {
        self.shutdown.cancel();
        self.finishing.close();
        let _ = until(deadline.at(), self.finishing.wait()).await;
    }

    /// Starts the task of `background` with `start` unless it is running. Each use of the client calls this;
    /// while the task runs, the cost is one atomic load.
    #[inline]
    pub(crate) fn ensure_running<F>(&self, background: &RestartableTask, start: impl FnOnce() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        if !background.is_running() {
            self.start(background, start);
        }
    }

    #[cold]
    fn start<F>(&self, background: &RestartableTask, start: impl FnOnce() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        if self.stop.is_cancelled() || background.state.is_running.swap(true, AcqRel) {
            return;
        }
        let running = Running(Arc::clone(&background.state));
        let task = boxed(start());
        self.spawn(async move {
            let _running = running;
            task.await;
        });
    }

    /// Stops all tasks and waits up to [`STOP_LIMIT`] for their end. The tasks of a runtime that is not
    /// driven end when it runs again.
    pub(crate) async fn stop(&self) {
        self.stop.cancel();
        self.running.close();
        let _ = timeout(STOP_LIMIT, self.running.wait()).await;
    }

    /// Returns a guard whose drop stops all tasks.
    pub(crate) fn stop_on_drop(&self) -> DropGuard {
        self.stop.clone().drop_guard()
    }
}

/// Returns a finished task's output, or resumes its panic in the caller. `None` if the task was aborted, for
/// example by runtime shutdown.
pub(crate) fn joined<T>(ended: Result<T, JoinError>) -> Option<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(output) => Some(output),
        Err(Ok(cause)) => panic::resume_unwind(cause),
        Err(Err(_)) => None,
    }
}

/// Whether the runtime of the caller is shutting down. It then drops its tasks one by one, so those that are
/// left see the others fail.
pub(crate) fn is_runtime_ending() -> bool {
    let Ok(runtime) = Handle::try_current() else { return false };
    // Only such a runtime cancels a task before `spawn` returns.
    matches!(unconstrained(runtime.spawn(async {})).now_or_never(), Some(Err(_)))
}

/// Held by the running task of a [`RestartableTask`].
struct Running(Arc<TaskState>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.is_running.store(false, Release);
        self.0.ended.notify_waiters();
    }
}

/// How long [`BackgroundTasks::stop`] waits. A task needs one poll to end.
pub(crate) const STOP_LIMIT: Duration = Duration::from_millis(100);
