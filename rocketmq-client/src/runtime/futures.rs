//! Type-erased futures, which keep compile times short, and a hook for cancellation.
//!
//! The compiler duplicates an `async fn`'s code and drop glue in each codegen unit and each application that
//! awaits it. It also compiles tokio's task for each type that is spawned. So tasks are boxed. Functions with
//! many callers are boxed too, unless they are on the per-message hot path.

pub(crate) use futures_util::future::BoxFuture;
use futures_util::future::{self, JoinAll};

/// Not inlined, so that the code of all boxed futures is in one codegen unit, where they share their parts.
#[inline(never)]
pub(crate) fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(future)
}

/// Awaits all `futures` at the same time, and returns their outputs in order.
pub(crate) fn join_all<'a, T>(
    futures: impl IntoIterator<Item: Future<Output = T> + Send + 'a>,
) -> JoinAll<BoxFuture<'a, T>> {
    future::join_all(Vec::from_iter(futures.into_iter().map(boxed)))
}

/// Awaits `future`. Calls `cancelled` if it is dropped between its first poll and its completion.
pub(crate) async fn on_cancel<T>(future: impl Future<Output = T>, cancelled: impl FnOnce()) -> T {
    let mut guard = CallOnDrop(Some(cancelled));
    let output = future.await;
    guard.0.take();
    output
}

struct CallOnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> Drop for CallOnDrop<F> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            call();
        }
    }
}
