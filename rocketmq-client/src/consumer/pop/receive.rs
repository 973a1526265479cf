//! The POP [`DeliverySource`], through which `receive` and `run` take messages from the buffer. Receiving
//! also starts the main task, and restarts it if its runtime has shut down.

use std::{
    num::NonZeroU32,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join3;
use tokio::{sync::futures::Notified, time::Instant};
use tokio_util::sync::CancellationToken;

use super::{
    background_acks::BackgroundAcks,
    buffer::Leased,
    delivery::Delivery,
    handler::Handlers,
    load,
    main_task::{follow_resets, receive_from_all},
    members::MemberTask,
    ordered::WaitingReceiver,
    poller::Poller,
    source::DeliveryOrder,
    start::BrokerStarts,
};
use crate::{
    consumer::{
        delivery::receive::{Batch, DeliverySource, Receiver},
        error::ReceiveError,
        flow::window::Buffered,
        status::monitor::TopicMonitor,
    },
    core::{ClientCore, registration::subscriptions::Subscription},
    observe::ConsumerObserver,
    offsets::Offsets,
    runtime::{futures::boxed, tasks::RestartableTask},
};

/// The state that a POP consumer's handles share. Its `Drop`, in `pop.rs`, closes the consumer.
pub(super) struct PopShared {
    pub(super) client: Arc<ClientCore>,
    pub(super) subscription: Arc<Subscription>,
    pub(super) poller: Poller,
    pub(super) starts: Arc<BrokerStarts>,
    pub(super) polling: RestartableTask,
    pub(super) members: Arc<MemberTask>,
    pub(super) handlers: Arc<Handlers>,
    pub(super) order: DeliveryOrder,
    /// Cancels the requests in flight.
    pub(super) stop: CancellationToken,
}

impl PopShared {
    /// Waits for the next entry of the buffer, for a receiver that takes up to `messages`. Cancel safe.
    async fn next_leased(&self, messages: usize) -> Result<Leased, ReceiveError> {
        let poller = &self.poller;
        if poller.closing.is_cancelled() {
            return Err(ReceiveError::Closed);
        }
        poller.settings.ordered_messages.store(messages, Relaxed);
        self.ensure_running();
        let _waiting = (self.order == DeliveryOrder::PerQueue).then(|| WaitingReceiver::new(poller));
        let next = async {
            poller.settler.state.background_acks.until(BackgroundAcks::has_room).await;
            poller.window.next(&poller.settler.group).await
        };
        tokio::select! {
            biased;
            next = next => next,
            () = poller.closing.cancelled() => Err(ReceiveError::Closed),
            never = self.polling.keep_running(|| self.ensure_running()) => match never {},
        }
    }

    fn ensure_running(&self) {
        let Self { client, poller, starts, .. } = self;
        client.ensure_running();
        client.tasks.ensure_running(&self.polling, || {
            starts.group.begin();
            let resets = follow_resets(Arc::clone(&self.subscription), Offsets::internal(Arc::clone(client)));
            let offsets = Offsets::internal(Arc::clone(client)).unlogged();
            let sampling = boxed(load::run(poller.clone(), offsets));
            let members = boxed(Arc::clone(&self.members).keep_running());
            poller.running.track_future(receive_from_all(
                poller.clone(),
                Arc::clone(starts),
                self.order,
                self.stop.clone(),
                join3(resets, sampling, members),
            ))
        });
    }

    /// Returns to the broker the `rest` of an ordered response, of which a receiver has taken the messages up
    /// to `last`. Messages that share a record with `last` stay in the buffer, because a record is settled as
    /// a whole.
    fn leave(&self, last: Option<&Delivery>, mut rest: Vec<Leased>) {
        let is_of_record =
            |leased: &mut Leased| last.is_some_and(|last| last.lease().record == leased.lease.record);
        let kept = rest.extract_if(.., is_of_record).collect();
        self.poller.release(self.poller.window.update(|buffer| buffer.put_back(kept)));
        self.poller.release(rest);
    }
}

impl DeliverySource for PopShared {
    type Delivery = Delivery;
    type Supervisor = Handlers;

    async fn next(&self, _: Receiver) -> Result<Delivery, ReceiveError> {
        loop {
            let mut leased = self.next_leased(1).await?;
            let following = std::mem::take(&mut leased.following);
            let delivery = self.poller.hand_out(leased);
            if !following.is_empty() {
                self.leave(delivery.as_ref(), following);
            }
            if let Some(delivery) = delivery {
                return Ok(delivery);
            }
        }
    }

    async fn begin_batch(&self, _: Receiver, batch: &mut Batch<Delivery>) -> Result<(), ReceiveError> {
        let mut messages = self.next_leased(batch.max.get()).await?.flatten();
        // No message of an ordered queue overtakes one that cannot be handed out.
        while !batch.is_full()
            && let Some(delivery) = messages.next().and_then(|leased| self.poller.hand_out(leased))
        {
            batch.extend([delivery]);
        }
        // The window has counted the entry as one message.
        self.poller.window.count_further(batch.iter().skip(1).count());
        self.leave(batch.iter().last(), messages.collect());
        Ok(())
    }

    fn fill(&self, batch: &mut Batch<Delivery>) -> bool {
        let Poller { window, closing, .. } = &self.poller;
        let now = Instant::now();
        if !window.read(Buffered::is_open) {
            // The consumer is paused or closed, so the batch must not be delivered.
            self.put_back(batch.extract(|_| true));
            return false;
        }
        // A broker delivers nothing more of an ordered queue until its messages are settled.
        if self.order == DeliveryOrder::PerQueue {
            return false;
        }
        let has_time_left = |next: &Leased| next.lease.record.has_time_left(now);
        while !batch.is_full()
            && let Some(leased) = window.take(now, |buffer, _| buffer.pop_if(has_time_left))
        {
            batch.extend(self.poller.hand_out(leased));
        }
        !closing.is_cancelled()
    }

    /// Half of the invisible time is left to the application.
    fn batch_deadline(&self, first: &Delivery, wait: Duration) -> Option<Instant> {
        Instant::now().checked_add(first.invisible_for().map_or(wait, |left| wait.min(left / 2)))
    }

    fn max_batch_bytes(&self) -> usize {
        self.poller.window.limits.bytes
    }

    fn max_rate(&self) -> Option<NonZeroU32> {
        self.poller.window.max_rate()
    }

    /// The invisible time runs while messages are buffered, so the buffer keeps only as many as the rate
    /// limit allows in a quarter of that time.
    fn set_max_rate(&self, per_second: Option<NonZeroU32>) {
        let Poller { window, settings, .. } = &self.poller;
        let seconds = settings.invisible_time.as_secs_f64() / 4.0;
        let max_waiting =
            per_second.map_or(usize::MAX, |rate| (f64::from(rate.get()) * seconds).ceil() as usize);
        window.set_max_rate(per_second, max_waiting);
        self.poller.release(window.update(|buffer| buffer.take_surplus(max_waiting, |_| true)));
    }

    fn changed(&self) -> Notified<'_> {
        self.poller.window.changed()
    }

    fn put_back(&self, deliveries: Vec<Delivery>) {
        let leased = |it: &Delivery| Leased::new(it.message().clone().into(), it.lease().clone());
        let mut leased = Vec::from_iter(deliveries.iter().map(leased));
        if self.order == DeliveryOrder::PerQueue && !leased.is_empty() {
            // The batch stays one entry, or several receivers would get messages of its queue at once.
            leased[0].following = leased.split_off(1);
        }
        self.poller.release(self.poller.window.update(|buffer| buffer.put_back(leased)));
    }

    fn lend(&self, delivery: &mut Delivery) {
        delivery.lend(&self.deliveries().unsettled, self.client.trace.as_ref());
    }

    fn observer(&self) -> &ConsumerObserver {
        &self.poller.settler.observer
    }

    fn has_several_topics(&self) -> bool {
        false
    }

    fn supervisor(&self) -> &Arc<Handlers> {
        &self.handlers
    }

    fn monitor(&self) -> &TopicMonitor {
        &self.poller.monitor
    }
}
