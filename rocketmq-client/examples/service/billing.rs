//! The service's message handler and its shared state.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::Context;
use rocketmq_client::{HandlerError, Message, Producer, ReceivedMessage};
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
struct Order {
    id: u64,
    item: String,
    quantity: u32,
}

/// An order can be delivered twice, so consumers of invoices must deduplicate them by `order`.
#[derive(Serialize)]
struct Invoice {
    order: u64,
    cents: u64,
}

pub(crate) struct Billing {
    /// Each item's price in cents.
    prices: HashMap<String, u32>,
    producer: Producer,
    invoices: AtomicU64,
}

impl Billing {
    pub(crate) const fn new(prices: HashMap<String, u32>, producer: Producer) -> Self {
        Self { prices, producer, invoices: AtomicU64::new(0) }
    }

    pub(crate) async fn handle(self: Arc<Self>, message: ReceivedMessage) -> Result<(), HandlerError> {
        // A retry cannot fix a malformed order, so send it to the dead-letter queue.
        let order: Order = serde_json::from_slice(message.body())
            .context("invalid order")
            .map_err(HandlerError::dead_letter)?;
        // Retry much later: the next deployment may know the item.
        let Some(&price) = self.prices.get(&order.item) else {
            return Err(HandlerError::retry_after(Duration::from_hours(1), "the item has no price"));
        };
        let invoice = Invoice { order: order.id, cents: u64::from(price) * u64::from(order.quantity) };
        // Other errors are retried after the configured delays.
        let invoice = Message::new("invoices", serde_json::to_vec(&invoice)?);
        self.producer.send(invoice).await.context("cannot send the invoice")?;
        self.invoices.fetch_add(1, Relaxed);
        Ok(())
    }

    /// The number of invoices that were sent.
    pub(crate) fn invoices(&self) -> u64 {
        self.invoices.load(Relaxed)
    }
}
