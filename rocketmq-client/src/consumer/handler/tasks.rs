//! The tasks of the handlers in progress.

use std::time::Duration;

use futures_util::{FutureExt, future::poll_immediate};
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::ReusableBoxFuture;

/// Runs each future in a task of its own, unless a task would cost more than the futures do. Its drop stops them.
pub(crate) struct HandlerTasks {
    /// Each returns whether its future was quick.
    tasks: JoinSet<bool>,
    /// The number of futures in a row that have ended in one short poll.
    quick: u32,
    /// The memory of the last future that needed no task.
    spare: Option<Handler>,
}

pub(crate) type Handler = ReusableBoxFuture<'static, ()>;

/// When a future gets its first poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    AtOnce,
    InTask,
}

impl HandlerTasks {
    pub(crate) fn new() -> Self {
        Self { tasks: JoinSet::new(), quick: 0, spare: None }
    }

    /// Waits until fewer than `limit` futures are in progress. Otherwise their ends wake nobody.
    pub(crate) async fn fewer_than(&mut self, limit: usize) {
        while !self.tasks.is_empty() {
            let ended = if self.tasks.len() >= limit {
                self.tasks.join_next().await
            } else {
                self.tasks.try_join_next()
            };
            let Some(was_quick) = ended else { return };
            self.count(was_quick.unwrap_or(false));
        }
    }

    pub(crate) fn boxed(&mut self, future: impl Future<Output = ()> + Send + 'static) -> Handler {
        // Fused, so that it is dropped at its end, and not when its memory is used again.
        let Some(mut spare) = self.spare.take() else { return Handler::new(future.fuse()) };
        spare.set(future.fuse());
        spare
    }

    pub(crate) const fn next_start(&self) -> Start {
        if self.quick >= QUICK_SERIES { Start::AtOnce } else { Start::InTask }
    }

    /// After many quick futures, polls this one here, and gives it a task only if it waits. Never waits itself.
    pub(crate) async fn start(&mut self, mut handler: Handler) {
        if self.next_start() == Start::AtOnce {
            // A sample is enough to notice slow ones, and the clock costs as much as a quick one.
            let ended = if self.quick.is_multiple_of(SAMPLE) {
                first_poll(&mut handler).await
            } else {
                poll_immediate(&mut handler).await.map(|()| true)
            };
            self.count(ended == Some(true));
            match ended {
                Some(_) => self.spare = Some(handler),
                None => drop(self.tasks.spawn(handler.map(|()| false))),
            }
            return;
        }
        self.tasks.spawn(async move {
            match first_poll(&mut handler).await {
                Some(was_quick) => was_quick,
                None => handler.map(|()| false).await,
            }
        });
    }

    const fn count(&mut self, was_quick: bool) {
        self.quick = if was_quick { self.quick.wrapping_add(1) } else { 0 };
    }
}

/// If `handler` ends in this poll, returns whether it was quick.
async fn first_poll(handler: &mut Handler) -> Option<bool> {
    let began = Instant::now();
    poll_immediate(handler).await.map(|()| began.elapsed() < QUICK)
}

/// About the time that it takes to wake another thread.
const QUICK: Duration = Duration::from_micros(20);
const QUICK_SERIES: u32 = 64;
const SAMPLE: u32 = 8;

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::{task, time::sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn quick_futures_need_no_task_until_one_waits() {
        let (mut tasks, in_task) = (HandlerTasks::new(), Arc::new(Mutex::new(Vec::new())));
        for number in 0..102 {
            let (in_task, began) = (Arc::clone(&in_task), Instant::now());
            let future = async move {
                if number == 100 {
                    sleep(Duration::from_secs(1)).await;
                }
                in_task.lock().unwrap().push(task::try_id().is_some());
            };
            let handler = tasks.boxed(future);
            tasks.start(handler).await;
            assert_eq!(began.elapsed(), Duration::ZERO);
            tasks.fewer_than(1).await;
        }
        assert_eq!(*in_task.lock().unwrap(), [&[true; 64][..], &[false; 36], &[true; 2]].concat());
    }
}
