//! Loom models of the request record, pending table, write queues and budget. They explore all thread
//! interleavings up to a preemption bound.

mod budget;
mod lane;
mod record;
mod submit;
mod table;

use std::{
    sync::Arc,
    task::{Context, Poll, Wake},
};

use loom::thread::{self, Thread};

/// Runs `model` under every interleaving with at most [`MAX_PREEMPTIONS`] preemptions.
fn check(model: impl Fn() + Send + Sync + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(MAX_PREEMPTIONS);
    builder.check(model);
}

/// Polls until the value is ready, and again only after a wake-up. A lost wake-up is a deadlock, which fails
/// the test.
fn block_on<T>(mut poll: impl FnMut(&Context<'_>) -> Poll<T>) -> T {
    let waker = Arc::new(Unpark(thread::current())).into();
    loop {
        match poll(&Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => thread::park(),
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Two preemptions reveal most races; a third costs little in models of this size.
const MAX_PREEMPTIONS: usize = 3;
