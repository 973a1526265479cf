//! Spawns and tracks a transport's tasks, and chooses their runtime.

use std::{future::Future, ops::Range, sync::Arc, time::Duration};

use tokio::{
    runtime::{self, Handle},
    time::Instant,
};
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

use super::stall::StallMeter;
use crate::core::sync::Mutex;

/// Starts the tasks of a transport, all in the same runtime. Cheap to clone.
///
/// That runtime is the configured one, or else the first caller's. If it shuts down, or stalls because no
/// thread drives it, the next caller's runtime replaces it.
#[derive(Clone, Debug)]
pub(crate) struct Tasks {
    runtime: Arc<Mutex<Option<Arc<TaskRuntime>>>>,
    running: TaskTracker,
}

/// The runtime in which tasks are started.
#[derive(Debug)]
struct TaskRuntime {
    handle: Handle,
    /// How long started tasks wait for their first poll.
    first_polls: StallMeter,
}

impl Tasks {
    /// Tasks in `runtime`, if given.
    pub(crate) fn new(runtime: Option<Handle>) -> Self {
        let runtime = runtime.map(|runtime| Arc::new(TaskRuntime::new(runtime)));
        Self { runtime: Arc::new(Mutex::new(runtime)), running: TaskTracker::new() }
    }

    /// Spawns `task`, or returns it if neither the transport nor the caller has a live runtime.
    ///
    /// Do not call this while holding a lock: a runtime that shuts down drops the task immediately.
    pub(crate) fn spawn<F>(&self, mut task: F) -> Result<(), F>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let caller = Handle::try_current().ok();
        loop {
            let Some(runtime) = self.runtime_or(caller.as_ref()) else { return Err(task) };
            let now = Instant::now();
            if runtime.is_stalled(now) && self.replace(&runtime, caller.as_ref()) {
                continue;
            }
            match runtime.spawn(task, now) {
                Ok(()) => return Ok(()),
                Err(returned) => task = returned,
            }
            if !self.replace(&runtime, caller.as_ref()) {
                return Err(task);
            }
        }
    }

    /// Replaces a runtime that has shut down or is stalled. To detect a stall, it starts an empty task there,
    /// and a later call checks whether that was polled. Callers in another runtime use this while waiting for
    /// a task.
    pub(crate) fn probe(&self) {
        let caller = Handle::try_current().ok();
        if let Some(runtime) = self.runtime_or(caller.as_ref())
            && caller.as_ref().is_some_and(|caller| !runtime.is(caller))
        {
            let now = Instant::now();
            let has_unpolled = runtime.first_polls.due().is_some();
            let has_shut_down = !has_unpolled && runtime.spawn(async {}, now).is_err();
            if has_shut_down || runtime.is_stalled(now) {
                self.replace(&runtime, caller.as_ref());
            }
        }
    }

    /// The runtime in which the next task is started, if it is known.
    pub(crate) fn runtime(&self) -> Option<runtime::Id> {
        self.runtime_or(Handle::try_current().ok().as_ref()).map(|runtime| runtime.handle.id())
    }

    /// How long spawned tasks waited for their first poll on the current runtime during `period`.
    pub(crate) fn stalled_during(&self, period: &Range<Instant>) -> Option<Duration> {
        self.runtime_or(None)?.first_polls.stalled_during(period)
    }

    /// Counts as a running task until it is dropped.
    pub(crate) fn token(&self) -> TaskTrackerToken {
        self.running.token()
    }

    /// Waits until no task is running. Cancel safe.
    pub(crate) async fn ended(&self) {
        self.running.close();
        self.running.wait().await;
    }

    /// Returns the runtime for tasks, adopting the caller's if there is none.
    fn runtime_or(&self, caller: Option<&Handle>) -> Option<Arc<TaskRuntime>> {
        let mut runtime = self.runtime.lock();
        if runtime.is_none() {
            *runtime = caller.map(|caller| Arc::new(TaskRuntime::new(caller.clone())));
        }
        runtime.clone()
    }

    /// Replaces `runtime` with the caller's. Returns `false` if the caller is not in a different runtime.
    fn replace(&self, runtime: &Arc<TaskRuntime>, caller: Option<&Handle>) -> bool {
        let Some(caller) = caller.filter(|caller| !runtime.is(caller)) else { return false };
        let next = Arc::new(TaskRuntime::new(caller.clone()));
        let mut current = self.runtime.lock();
        // Another caller may have replaced it already.
        let replaced = current.take_if(|current| Arc::ptr_eq(current, runtime));
        current.get_or_insert(next);
        drop(current);
        drop(replaced);
        true
    }
}

impl TaskRuntime {
    fn new(handle: Handle) -> Self {
        Self { handle, first_polls: StallMeter::default() }
    }

    fn is(&self, other: &Handle) -> bool {
        self.handle.id() == other.id()
    }

    /// Starts `task`. Returns it if the runtime has shut down.
    fn spawn<F>(self: &Arc<Self>, task: F, now: Instant) -> Result<(), F>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.first_polls.watch(now);
        let slot = Arc::new(Mutex::new(Some(task)));
        let runtime = Arc::clone(self);
        let task_slot = Arc::clone(&slot);
        let spawned = self.handle.spawn(async move {
            runtime.first_polls.rest(Instant::now());
            let task = task_slot.lock().take();
            drop((runtime, task_slot));
            if let Some(task) = task {
                task.await;
            }
        });
        // A runtime that has shut down drops the outer future before `spawn` returns. The task is then still
        // in the slot.
        let refused = if spawned.is_finished() { slot.lock().take() } else { None };
        refused.map_or(Ok(()), Err)
    }

    /// Whether a task has waited so long for its first poll that the runtime counts as stalled.
    fn is_stalled(&self, now: Instant) -> bool {
        self.first_polls.due().is_some_and(|since| now.saturating_duration_since(since) >= MAX_POLL_DELAY)
    }
}

/// The runtime of the caller.
pub(crate) fn current_runtime() -> Option<runtime::Id> {
    Handle::try_current().ok().map(|runtime| runtime.id())
}

/// How long to wait for the end of tasks that were stopped or have reached their limit. A runtime that is
/// driven polls each of them within this time.
pub(crate) const TASK_END_GRACE: Duration = Duration::from_millis(100);
/// How long a task may wait for its first poll before its runtime counts as stalled.
const MAX_POLL_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
