//! The task that sends one batch of messages without keys.

use std::{iter, sync::Arc};

use rocketmq_transport::Certainty;
use tokio::{
    runtime::{self, Handle},
    task::yield_now,
    time::{Instant, sleep, timeout},
};
use tracing::{Instrument, Span};

use super::sending::{BatchSender, Sending};
use crate::{
    producer::{
        policy::plan,
        state::{
            ProducerState,
            batch::{Batch, BatchEnd, Origin},
            batcher::MAX_TURN,
            turns::Turn,
        },
    },
    runtime::futures::{boxed, join_all},
};

/// Sends a batch. If its runtime ends, it moves to that of another caller, or else fails the messages that are left.
pub(crate) struct BatchTask {
    producer: Arc<ProducerState>,
    batch: Arc<Batch>,
    runtime: runtime::Id,
    has_ended: bool,
}

impl BatchTask {
    #[inline(never)]
    pub(crate) fn spawn(producer: &Arc<ProducerState>, batch: &Arc<Batch>, span: Span) {
        Self::spawn_in(&Handle::current(), producer, batch, span);
    }

    fn spawn_in(runtime: &Handle, producer: &Arc<ProducerState>, batch: &Arc<Batch>, span: Span) {
        let mut task = Self {
            producer: Arc::clone(producer),
            batch: Arc::clone(batch),
            runtime: runtime.id(),
            has_ended: false,
        };
        let sent = async move {
            tokio::select! {
                biased;
                () = task.batch.is_abandoned.notified() => {}
                () = task.run() => {}
            }
            task.has_ended = true;
            drop(task);
        };
        runtime.spawn(boxed(sent.instrument(span)));
    }

    async fn run(&self) {
        let _turn = self.gather().await;
        let _request = match self.batch.origin {
            Origin::Send => None,
            Origin::Submit(_) => self.producer.batcher.requests.acquire().await.ok(),
        };
        // There is one part, unless brokers have refused its size.
        loop {
            let parts = Vec::from_iter(iter::from_fn(|| self.sender().take()));
            if parts.is_empty() {
                return;
            }
            join_all(parts.into_iter().map(|part| self.send(part))).await;
        }
    }

    /// Sends messages in one request. If that is rejected or expires unsent, each has its own.
    async fn send(&self, mut sending: Sending<'_>) {
        let mut end = sending.request().await;
        if !may_continue_alone(&end) {
            return sending.end_when_heard(end).await;
        }
        let now = Instant::now();
        sending.end_except(&mut end, |entry| {
            self.batch.is_wanted(entry) && plan::is_worth_starting(entry.deadline.remaining(now))
        });
        let singles =
            Vec::from_iter(sending.entries.drain(..).map(|entry| self.sender().sending(vec![entry])));
        join_all(singles.into_iter().map(send_alone)).await;
    }

    /// Waits until the batch is full, or its delay has passed and it is its turn.
    async fn gather(&self) -> Turn {
        let mut max_delay = self.producer.batcher.limits.max_delay;
        if self.batch.origin != Origin::Send {
            // A send that has too little time for the delay joins no batch.
            max_delay = max_delay.min(self.producer.settings.timeout / 2);
        }
        let turn = async {
            if max_delay.is_zero() {
                // Other callers that are ready join meanwhile.
                yield_now().await;
            } else {
                sleep(max_delay).await;
            }
            timeout(MAX_TURN, self.batch.turns.wait()).await.ok()
        };
        let turn = tokio::select! {
            turn = turn => turn,
            () = self.batch.is_due.notified() => None,
        };
        turn.unwrap_or_else(|| self.batch.turns.take())
    }

    fn sender(&self) -> BatchSender<'_> {
        BatchSender { producer: &self.producer, batch: &self.batch, queue: None, runtime: self.runtime }
    }
}

impl Drop for BatchTask {
    fn drop(&mut self) {
        if !self.has_ended
            && let Some(runtime) = self.sender().next_runtime()
        {
            return Self::spawn_in(&runtime, &self.producer, &self.batch, Span::none());
        }
        self.sender().finish();
    }
}

async fn send_alone(mut sending: Sending<'_>) {
    let end = boxed(sending.request()).await;
    sending.end(end);
}

/// Whether the messages of a request are not stored, and may succeed alone.
fn may_continue_alone(end: &BatchEnd) -> bool {
    let Err(error) = &end.result else { return false };
    let has_expired_unsent = error.certainty() == Certainty::NotSent
        && !plan::is_worth_starting(end.deadline.remaining(Instant::now()));
    end.keys.len() > 1 && (has_expired_unsent || end.is_rejected())
}
