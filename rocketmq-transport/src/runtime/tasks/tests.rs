use std::{sync::mpsc, time::Duration};

use tokio::runtime::{Builder, Id, Runtime};

use super::*;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().build().unwrap()
}

/// Starts a task from `caller`, and returns the runtime of the task if that is `caller`.
fn started_by(caller: &Runtime, tasks: &Tasks) -> Option<Id> {
    let (sender, ran_in) = mpsc::channel();
    let task = async move { sender.send(Handle::current().id()).unwrap() };
    caller.block_on(async {
        tasks.spawn(task).ok().unwrap();
        tokio::task::yield_now().await;
    });
    ran_in.try_recv().ok()
}

#[test]
fn tasks_stay_in_the_runtime_of_the_first_use_until_it_ends() {
    let first = runtime();
    let second = runtime();
    let tasks = Tasks::new(None);
    assert_eq!(started_by(&first, &tasks), Some(first.handle().id()));
    assert_eq!(started_by(&second, &tasks), None, "it runs when the first runtime is driven again");
    first.block_on(tokio::task::yield_now());
    drop(first);
    assert_eq!(started_by(&second, &tasks), Some(second.handle().id()));
}

#[test]
fn a_task_without_a_live_runtime_is_returned() {
    let ended = runtime();
    let tasks = Tasks::new(Some(ended.handle().clone()));
    drop(ended);
    assert!(tasks.spawn(async {}).is_err(), "the caller has no runtime");
}

#[test]
fn a_stalled_runtime_is_replaced_after_a_second() {
    let stalled = runtime();
    let driven = runtime();
    let tasks = Tasks::new(Some(stalled.handle().clone()));
    driven.block_on(async {
        tokio::time::pause();
        tasks.probe();
        tokio::time::advance(MAX_POLL_DELAY - Duration::from_millis(1)).await;
    });
    assert_eq!(started_by(&driven, &tasks), None);
    driven.block_on(tokio::time::advance(Duration::from_millis(1)));
    assert_eq!(started_by(&driven, &tasks), Some(driven.handle().id()));
    assert_eq!(started_by(&driven, &tasks), Some(driven.handle().id()));
}
