//! Collects the batches of one `run_batches`.
//!
//! An ordered batch takes messages of one queue only. While it waits for more, it occupies one handler, and
//! the other handlers collect batches of other queues. Unordered batches are filled one at a time, since
//! several would only divide the same messages among them.

use std::{
    mem,
    pin::pin,
    task::{Poll, ready},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::task::coop::consume_budget;

use super::{
    concurrency::RunLimit,
    receive::{BatchLimit, DeliverySource, Filling, Receiver},
    workers::WorkerPool,
};
use crate::{
    consumer::error::ReceiveError,
    runtime::futures::{BoxFuture, boxed},
};

/// The batches that are still filling. Dropping the collector drops each [`Filling`], which returns its
/// messages to the buffer.
pub(super) struct BatchCollector<'a, S: DeliverySource> {
    source: &'a S,
    limit: BatchLimit,
    filling: FuturesUnordered<BoxFuture<'a, Vec<S::Delivery>>>,
    /// Whether another batch may begin while these are filling.
    may_overlap: bool,
    /// The concurrency limit under which handlers were reserved for these batches.
    concurrency: usize,
}

enum Event<'a, S: DeliverySource> {
    Begun(Result<Filling<'a, S>, ReceiveError>),
    Completed(Vec<S::Delivery>),
}

impl<'a, S: DeliverySource> BatchCollector<'a, S> {
    pub(super) fn new(source: &'a S, limit: BatchLimit) -> Self {
        Self { source, limit, filling: FuturesUnordered::new(), may_overlap: false, concurrency: 0 }
    }

    /// Waits for a complete batch, for which `workers` have capacity within `run_limit`. The batch is empty
    /// if the consumer has taken its messages back. Cancel safe.
    pub(super) async fn next<J>(
        &mut self,
        run_limit: &RunLimit<'_>,
        workers: &mut WorkerPool<J>,
    ) -> Result<Vec<S::Delivery>, ReceiveError> {
        consume_budget().await;
        loop {
            let concurrency = run_limit.get();
            if concurrency < mem::replace(&mut self.concurrency, concurrency) {
                // The limit was lowered, so the reserved handlers may no longer be available. Dropping the
                // batches returns their messages to the buffer.
                self.filling.clear();
            }
            let may_begin = self.may_overlap || self.filling.is_empty();
            let unreserved = if may_begin { concurrency - self.filling.len() } else { 0 };
            let mut begin = pin!(Filling::begin(self.source, Receiver::Handler, self.limit));
            let event = run_limit.while_at(concurrency, |cx| {
                // Polled first, so that new messages join a waiting batch instead of beginning another one.
                if let Poll::Ready(Some(batch)) = self.filling.poll_next_unpin(cx) {
                    return Poll::Ready(Event::Completed(batch));
                }
                workers.poll_dismissal(cx);
                ready!(workers.poll_below(unreserved, cx));
                begin.as_mut().poll(cx).map(Event::Begun)
            });
            match event.await {
                Some(Event::Completed(batch)) => return Ok(batch),
                Some(Event::Begun(batch)) => self.add(batch?),
                // The application has changed the concurrency.
                None => {}
            }
        }
    }

    fn add(&mut self, batch: Filling<'a, S>) {
        // Only the first message of a batch waits for the rate limit, so overlapping batches would exceed it.
        self.may_overlap = batch.is_ordered() && self.source.max_rate().is_none();
        self.filling.push(boxed(batch.complete()));
    }
}
