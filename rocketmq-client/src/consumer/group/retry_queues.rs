//! Whether a broker stores the messages that are sent back. For a group without retry queues it confirms them, and stores nothing.
//!
//! The settings of the group tell. Where they cannot be read, as behind the proxy, the retry topic shows what they were at its creation.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use rocketmq_transport::{Certainty, Excerpt, Peer, RequestDeadline};
use tokio::time::Instant;

use crate::{
    cluster::retry::call_options,
    consumer::{error::SettleError, fetch::fetcher::Fetcher},
    error::operation::OperationError,
    message::queue::RETRY_PREFIX,
    protocol::{
        admin::group_config::{GetAllGroups, GetGroup},
        code,
        consume::pull::PullRequest,
        operation::{self, Operation},
        status::is_rejection,
    },
};

/// The last reading of the group's settings, by broker. Concurrent failures share one request.
#[derive(Default)]
pub(super) struct RetryQueues(Mutex<HashMap<Arc<str>, Arc<tokio::sync::Mutex<Reading>>>>);

#[derive(Default)]
struct Reading {
    has_queues: Option<bool>,
    valid_until: Option<Instant>,
}

/// Where a message is sent back to, and until when.
pub(super) struct SendBackTarget<'a> {
    pub(super) fetcher: &'a Fetcher,
    pub(super) broker: &'a str,
    pub(super) peer: Peer,
    pub(super) deadline: RequestDeadline,
}

impl RetryQueues {
    /// Runs `send_back`, and fails if the broker would discard the message or has done so.
    pub(super) async fn guard(
        &self,
        target: SendBackTarget<'_>,
        send_back: impl Future<Output = Result<(), SettleError>>,
    ) -> Result<(), SettleError> {
        let evidence = [self.in_settings(&target).await, target.in_route()];
        if !evidence.contains(&Some(false)) {
            send_back.await?;
            if evidence.contains(&Some(true)) || target.at_broker().await? {
                return Ok(());
            }
        }
        Err(SettleError::new(
            OperationError::NoRetryQueues { broker: target.broker.into() },
            Certainty::Refused,
        ))
    }

    async fn in_settings(&self, target: &SendBackTarget<'_>) -> Option<bool> {
        // No code that can panic runs under the lock.
        let reading = Arc::clone(
            self.0.lock().unwrap_or_else(PoisonError::into_inner).entry(target.broker.into()).or_default(),
        );
        let mut reading = reading.lock().await;
        if reading.valid_until.is_none_or(|until| Instant::now() >= until) {
            let (has_queues, life) = target.read_settings().await;
            if (reading.has_queues, has_queues) == (Some(true), Some(false)) {
                tracing::error!(
                    group = %target.fetcher.settings.group, broker = %Excerpt::name(target.broker), within_ms = life.as_millis(),
                    "the group has lost its retry queues: messages that failed just after the change were discarded, if any"
                );
            }
            *reading = Reading {
                has_queues: has_queues.or(reading.has_queues),
                valid_until: Some(Instant::now() + life),
            };
        }
        reading.has_queues
    }
}

impl SendBackTarget<'_> {
    /// Whether the group has retry queues, and how long that is trusted.
    async fn read_settings(&self) -> (Option<bool>, Duration) {
        let group = &*self.fetcher.client.routes.namespace().qualify(&self.fetcher.settings.group);
        let (settings, life) = match self.call(&GetGroup { group }).await {
            Err(error) if error.is_unsupported() => {
                (self.call(&GetAllGroups).await.map(|mut all| all.remove(group)), LIFE_OF_ALL)
            }
            one => (one.map(Some), LIFE),
        };
        match settings {
            Ok(settings) => (settings.map(|settings| settings.retry_queue_nums > 0), life),
            Err(error) => (None, if is_rejection(&error) { LIFE_OF_REFUSAL } else { LIFE }),
        }
    }

    fn in_route(&self) -> Option<bool> {
        let route = self.fetcher.client.routes.cached_whole(&self.retry_topic())?;
        Some(route.queue_datas.iter().find(|queues| queues.broker_name == self.broker)?.read_queue_nums > 0)
    }

    /// A broker that has stored the message has the retry topic, long before the route shows it. The refusal of a pull tells: one of a queue
    /// that cannot exist has no effect, passes the proxy, and needs no further permission.
    async fn at_broker(&self) -> Result<bool, SettleError> {
        let (namespace, topic) = (self.fetcher.client.routes.namespace(), self.retry_topic());
        let group = namespace.qualify(&self.fetcher.settings.group);
        let request = PullRequest::new(group, namespace.qualify(&topic), self.broker, i32::MAX, 0);
        match self.call(&request).await {
            Ok(_) => Ok(true),
            Err(OperationError::Answer { code, remark }) => {
                Ok(code != code::TOPIC_NOT_EXIST && !remark.contains(NO_QUEUES))
            }
            Err(error) => Err(SettleError::new(error, Certainty::Unknown)),
        }
    }

    fn retry_topic(&self) -> String {
        format!("{RETRY_PREFIX}{}", self.fetcher.settings.group)
    }

    async fn call<O: Operation>(&self, request: &O) -> Result<O::Response, OperationError> {
        operation::call(
            &self.fetcher.client.transport,
            &self.peer,
            request,
            Bytes::new(),
            call_options(self.deadline),
        )
        .await
    }
}

/// In the refusal of a pull of a topic without queues (`PullMessageProcessor`).
const NO_QUEUES: &str = "readQueueNums:[0]";
const LIFE: Duration = Duration::from_secs(1);
/// Version 4 only returns the settings of all groups at once.
const LIFE_OF_ALL: Duration = Duration::from_secs(10);
const LIFE_OF_REFUSAL: Duration = Duration::from_secs(60);
