//! The requesting side of request-reply messaging.
//!
//! A request is an ordinary send with a correlation id. A broker pushes the reply to this client, where
//! `core/inbound/replies.rs` matches it by that id and wakes the caller.

pub(super) mod error;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join;
use rocketmq_transport::{Certainty, Peer, RequestDeadline};
use tokio::time::Instant;

use self::error::{MissingReply, RequestError};
use super::{
    handle::Producer,
    policy::options::SendOptions,
    send::{
        history::History,
        observed::ObservedSend,
        payload, routing,
        spec::{MessageKind, SendSpec},
    },
    state::ProducerState,
};
use crate::{
    cluster::routes::PublishRoute,
    core::{health::Health, registration::Purpose},
    message::{Message, properties, received::ReceivedMessage},
    protocol::produce::push_reply::reply_topic,
    runtime::time::until,
};

impl Producer {
    /// Sends `message` as a request, and waits for a consumer's reply.
    ///
    /// The deadline in `options`, or else the producer's `timeout`, covers both the send and the wait. The
    /// consumer replies with [`reply`](Self::reply), or with the Java client's
    /// `MessageUtil.createReplyMessage`. The returned message carries the body, properties and tag that the
    /// consumer set.
    ///
    /// If the send's outcome is unknown, the call still waits for a reply until the deadline. If the send is
    /// retried or hedged, a consumer may receive the request twice. The first reply wins.
    ///
    /// Before sending, the call waits up to 500 ms for the producer to be registered with the brokers.
    ///
    /// # Errors
    ///
    /// [`RequestError`] says whether a consumer may have received the request, and whether a broker stored
    /// it. A broker cannot forward a reply while its connection to this client is down; such a reply is lost
    /// unless the consumer resends it. Behind a proxy that does not forward replies, the request is [not
    /// sent](crate::SendErrorKind::Unsupported).
    ///
    /// # Cancel safety
    ///
    /// Same as [`send`](Self::send). A reply that arrives after the future was dropped is discarded, and
    /// counted in [`unexpected_replies`](Self::unexpected_replies).
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use rocketmq_client::{Message, Producer, RequestError, SendOptions};
    ///
    /// # async fn doc(producer: Producer) -> Result<(), Box<dyn std::error::Error>> {
    /// match producer.request(Message::new("prices", "apples"), SendOptions::default()).await {
    ///     Ok(reply) => println!("{} cents", String::from_utf8_lossy(reply.body())),
    ///     Err(RequestError::NoReply(request)) => println!("stored in {}, no reply", request.receipt().queue()),
    ///     Err(error) => println!("{} ({})", error, error.certainty()),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn request(
        &self,
        message: Message,
        options: SendOptions,
    ) -> Result<ReceivedMessage, RequestError> {
        request(&self.0, message, options).await
    }

    /// Returns how many replies this producer's client has discarded because they were late or duplicates.
    #[must_use]
    pub fn unexpected_replies(&self) -> u64 {
        self.0.client.replies.unexpected()
    }
}

/// Sends a request and waits for its reply, under one deadline.
async fn request(
    producer: &ProducerState,
    mut message: Message,
    mut options: SendOptions,
) -> Result<ReceivedMessage, RequestError> {
    let client = &producer.client;
    let now = Instant::now();
    let deadline = options.deadline.unwrap_or_else(|| RequestDeadline::from(now, producer.settings.timeout));
    options.deadline = Some(deadline);
    let correlation_id = producer.keys.next(now);
    let ttl = i64::try_from(deadline.remaining(now).as_millis()).unwrap_or(i64::MAX);
    message.put_property(properties::CORRELATION_ID.into(), correlation_id.as_str().into());
    message.put_property(properties::REPLY_TO_CLIENT.into(), client.registration.client_id().to_owned());
    message.put_property(properties::TTL.into(), ttl.to_string());
    let observed = ObservedSend::prepared(producer, &mut message);
    let mut reply = client.replies.expect(correlation_id.as_str());
    let spec = SendSpec { kind: MessageKind::Request, ..SendSpec::new(producer, message, options) };
    tokio::select! {
        biased;
        // The reply can arrive before the broker has confirmed the request.
        reply = reply.received() => reply.map_err(RequestError::CorruptReply),
        error = without_reply(&spec, observed) => Err(error),
    }
}

/// Sends the request, and returns the error to report if no reply arrives. Unless the send has certainly
/// failed, this waits for the deadline or a shutdown. A reply cancels this future.
async fn without_reply(spec: &SendSpec<'_>, observed: ObservedSend<'_>) -> RequestError {
    let mut history = History::new(spec);
    // Skip the registration if the request is invalid or the producer is closed. The send below reports that.
    if payload::check(spec).is_ok() {
        match routing::look_up(spec, &mut history).await {
            Ok(route) => Box::pin(register(spec, &route)).await,
            Err(kind) => {
                // Fail here, since the send would have no time left to rediscover the cause.
                let error = observed.span.in_scope(|| history.fail(spec, kind));
                observed.failed(&error);
                return error.into();
            }
        }
    }
    history.tick();
    let sent = observed.confirmed(spec, &mut history).await;
    if let Err(error) = &sent
        && error.certainty() != Certainty::Unknown
    {
        return error.clone().into();
    }
    let producer = spec.producer;
    until(spec.deadline.at(), producer.member.stopped()).await;
    match sent {
        Ok(receipt) => {
            producer.client.registration.reply_is_missing();
            let missing = MissingReply::new(receipt);
            producer.client.log.record(missing.clone());
            RequestError::NoReply(missing)
        }
        Err(error) => error.into(),
    }
}

/// Registers the client with the brokers that may forward the reply. The wait is limited to a quarter of the
/// remaining time, so that an unresponsive broker cannot use up the request's budget.
async fn register(spec: &SendSpec<'_>, route: &PublishRoute) {
    let SendSpec { producer, message, deadline, .. } = spec;
    let routes = &producer.client.routes;
    let registration = &producer.client.registration;
    let brokers_of = |topic: &Arc<str>, route: &PublishRoute| {
        registration.keep_topic(&producer.member, topic, Purpose::Replies);
        reachable(producer, route)
    };
    let of_topic = registration.ready_for_replies(brokers_of(message.shared_topic(), route));
    let of_clusters = async {
        let mut brokers = BTreeSet::new();
        for cluster in routes.clusters(message.topic()) {
            // A Java consumer may reply through any broker of the cluster.
            let topic = reply_topic(&cluster).into();
            if let Ok(route) = routes.publish(&topic, *deadline).await {
                brokers.extend(brokers_of(&topic, &route));
            }
        }
        registration.ready_for_replies(brokers).await;
    };
    let now = Instant::now();
    until(Some(now + MAX_REGISTRATION.min(deadline.remaining(now) / 4)), join(of_topic, of_clusters)).await;
}

/// The masters in `route`, except those known to be unreachable.
fn reachable(producer: &ProducerState, route: &PublishRoute) -> BTreeSet<Peer> {
    let health = producer.client.brokers.route_health(route, Instant::now());
    let brokers = route.brokers().iter().enumerate();
    let reachable = brokers.filter(|(index, _)| health.of(*index) != Health::Unreachable);
    reachable.map(|(_, broker)| broker.master.clone()).collect()
}

/// The longest time for which registration may delay a request.
const MAX_REGISTRATION: Duration = Duration::from_millis(500);
