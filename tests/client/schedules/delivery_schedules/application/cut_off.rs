//! Detects an unordered member's handler being cancelled. Only a process exit, a reset or the handler's own
//! timeout may cancel it.

use std::{mem, thread, time::Duration};

use tokio::time::Instant;

use super::{Handler, Taken};
use crate::{
    schedules::delivery_schedules::{
        judge::{Cause, PROCESS_TIMEOUT, Place, Violation},
        schedule::Kind,
    },
    support::network::lock,
};

pub(super) struct RunningCall<'a> {
    handler: &'a Handler,
    first: Taken,
    began: Instant,
}

impl Handler {
    pub(super) fn begin_call(&self, first: Taken) -> RunningCall<'_> {
        RunningCall { handler: self, first, began: Instant::now() }
    }

    /// Records that the process may cancel its handler calls after `time`.
    pub(crate) fn may_stop_after(&self, time: Duration) {
        *lock(&self.stops_at) = Some(Instant::now() + time);
    }
}

impl RunningCall<'_> {
    pub(super) const fn finish(self) {
        mem::forget(self);
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let Handler { application, process, group, stops_at, .. } = self.handler;
        if group.kind != Kind::Group || thread::panicking() {
            return;
        }
        if lock(stops_at).is_some_and(|at| at <= Instant::now()) || self.began.elapsed() >= PROCESS_TIMEOUT {
            return;
        }
        let place = Place::queue(&application.cluster.brokers().log[self.first.record].queue);
        let mut judge = application.judge();
        if !judge.incidents.any(&place, self.began, |cause| cause == Cause::Operator) {
            judge.report(
                Violation::CutOff,
                format!("p{process} drops the handler of m{}", self.first.message),
            );
        }
    }
}
