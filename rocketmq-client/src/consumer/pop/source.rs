//! The queues that one task receives messages from.

use std::{ops::Range, sync::Arc};

use crate::{
    compatibility::Feature,
    core::registration::subscriptions::Sharing,
    protocol::{admin::read_settings::ReadMethod, consume::pop::PopRequest, route::TopicRoute},
};

/// The order in which messages are received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeliveryOrder {
    /// Messages are received as they come, several of each queue at the same time.
    Any,
    /// The messages of a queue are received one after the other.
    PerQueue,
}

impl DeliveryOrder {
    /// The feature that brokers need for this order.
    pub(super) const fn feature(self) -> &'static Feature {
        match self {
            Self::Any => Feature::POP,
            Self::PerQueue => Feature::ORDERED_POP,
        }
    }

    /// The requests that this order needs, as other members are told.
    pub(super) const fn method(self) -> ReadMethod {
        match self {
            Self::Any => ReadMethod::Pop,
            Self::PerQueue => ReadMethod::OrderedPop,
        }
    }

    /// How the consumers of a group share the messages.
    pub(super) const fn sharing(self) -> Sharing {
        match self {
            Self::Any => Sharing::PerMessage,
            Self::PerQueue => Sharing::InOrder,
        }
    }
}

/// All queues of a broker, or one of them if its messages are received in order.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Source {
    /// The name of the broker.
    pub(super) broker: Arc<str>,
    /// [`PopRequest::ALL_QUEUES`], or one queue.
    pub(super) queue_id: i32,
}

impl Source {
    /// The sources of the topic with `route`.
    pub(super) fn all(route: &TopicRoute, order: DeliveryOrder) -> impl Iterator<Item = Self> {
        let readable = route.queue_datas.iter().filter(|queues| queues.perm & TopicRoute::PERM_READ != 0);
        readable.flat_map(move |queues| {
            let broker: Arc<str> = queues.broker_name.as_str().into();
            let ids = match order {
                DeliveryOrder::Any => ALL,
                DeliveryOrder::PerQueue => 0..queues.read_queue_nums,
            };
            ids.map(move |queue_id| Self { broker: Arc::clone(&broker), queue_id })
        })
    }

    pub(super) const fn is_ordered(&self) -> bool {
        self.queue_id != PopRequest::ALL_QUEUES
    }
}

/// The range with [`PopRequest::ALL_QUEUES`] only.
const ALL: Range<i32> = PopRequest::ALL_QUEUES..0;
