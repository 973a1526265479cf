//! Finds the first message that a queue stored after it lost messages. The search skips only messages that
//! provably predate the loss.

use std::{
    net::SocketAddr,
    ops::Range,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_transport::{Peer, RequestDeadline};
use tokio::time::Instant;

use super::start::MAX_MASTER_WAIT;
use crate::{
    cluster::requests::optional::{is_unanswered, is_unserved, optional_call},
    core::ClientCore,
    error::operation::OperationError,
    message::{
        properties::{PRODUCER_GROUP, RETRY_TOPIC},
        queue::MessageQueue,
        received::{DecodeLimits, decode_packed},
    },
    protocol::{
        admin::{broker_config::GetBrokerConfig, runtime_info::GetRuntimeInfo},
        consume::pull::{PullResponse, PullStatus},
        operation::{self, Operation},
    },
};

/// When and by which server a message was put into its queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    pub(crate) stored_at: SystemTime,
    pub(crate) store_host: SocketAddr,
    /// The server that put the message into this queue. `None` for a delayed, retried or transactional
    /// message, which keeps its original store host whichever server moved it.
    server: Option<SocketAddr>,
}

impl Origin {
    /// Extracts the origin of the message at `offset` from a pull result. `None` if that message is missing
    /// or unreadable.
    pub(crate) fn of(status: PullStatus, response: &PullResponse, offset: i64) -> Option<Self> {
        let PullStatus::Found(body) = status else { return None };
        let offset = offset.saturating_sub(response.offset_delta.unwrap_or(0));
        let mut messages = decode_packed(body, &"".into(), DecodeLimits::default()).flatten();
        let message = messages.find(|it| it.header.queue_offset() == offset)?.header;
        let was_moved = OF_MOVED_MESSAGES.iter().any(|name| message.property(name).is_some());
        let store_host = message.offset_message_id().store_host;
        let server = if was_moved { None } else { Some(store_host) };
        Some(Self { stored_at: message.stored_at(), store_host, server })
    }
}

/// What is known about a queue's current master.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Master {
    booted: Option<SystemTime>,
    /// The address that the master writes into its records. The route may list a different address, such as a
    /// proxy's.
    store_host: Option<SocketAddr>,
}

impl Master {
    /// Queries the boot time and address of the master at `peer`, which requires a cluster permission. Warns
    /// if the boot time is withheld. Fails if the master is busy or unreachable.
    ///
    /// A request without a response is retried until [`MAX_MASTER_WAIT`] after `since`.
    pub(crate) async fn ask(
        client: &ClientCore,
        group: &str,
        peer: &Peer,
        queue: &MessageQueue,
        since: Instant,
    ) -> Result<Self, OperationError> {
        let retry_until = since + MAX_MASTER_WAIT;
        let config = async {
            if !client.may_read_broker_settings {
                return Ok(None);
            }
            Ok(call_optional(client, peer, &GetBrokerConfig, retry_until).await?.ok())
        };
        let (info, config) =
            tokio::try_join!(call_optional(client, peer, &GetRuntimeInfo, retry_until), config)?;
        let booted = match &info {
            Ok(Ok(info)) => info.table.get("bootTimestamp").and_then(|millis| parse_time(millis)),
            Ok(Err(_)) | Err(_) => None,
        };
        if booted.is_none() && client.log.is_first_of("boot time", queue.broker()) {
            let error = info.err().map(tracing::field::display);
            tracing::warn!(
                event = "broker_boot_time_unknown", group, %queue, error,
                "the broker does not tell when it was started: if a queue loses messages, the whole queue \
                 may be redelivered"
            );
        }
        // Host names are not resolved, because they could resolve differently here than at the broker.
        let store_host = config.and_then(|config| {
            Some(SocketAddr::new(
                config.get("brokerIP1")?.parse().ok()?,
                config.get("listenPort")?.parse().ok()?,
            ))
        });
        Ok(Self { booted, store_host })
    }

    /// Whether `message` was certainly stored before the restart or the election of this master.
    fn proves_old(self, message: Origin) -> bool {
        if self.booted.is_some_and(|booted| message.stored_at < booted) {
            return true;
        }
        match (message.server, self.store_host) {
            (Some(server), Some(master)) => server != master,
            (None, _) | (_, None) => false,
        }
    }
}

/// Finds where a group resumes when its `offset` is past the queue's `stored` range, and it is unknown which
/// messages the group has consumed.
///
/// If the offset is past the end by more than a fifth of the queue's length, the topic is assumed to be
/// recreated, and the group starts at the first message. Otherwise it resumes after the last message that
/// provably predates the outage, or at the first message if there is none.
///
/// If the master's address is unknown (its settings cannot be read, or `brokerIP1` is a host name), an
/// election is detected only after the new master has stored a message.
pub(crate) async fn first_after_outage<F: Future<Output = Result<Option<Origin>, OperationError>>>(
    offset: i64,
    stored: Range<i64>,
    master: impl Future<Output = Result<Master, OperationError>>,
    read: impl Fn(i64) -> F,
) -> Result<i64, OperationError> {
    if stored.is_empty() || offset.abs_diff(stored.end) > stored.end.abs_diff(stored.start) / 5 {
        // An outage does not lose this much. In a recreated topic, the group has consumed none of the
        // messages, however old they are.
        return Ok(stored.start);
    }
    let mut master = master.await?;
    if master.store_host.is_none() {
        // Assume that the current master stored the last message. If it did not, this only causes more
        // duplicates.
        master.store_host = read(stored.end - 1).await?.and_then(|last| last.server);
    }
    first_new(stored, read, |message| !master.proves_old(message)).await
}

/// Returns the offset from which all `stored` messages are new, or the end of the range if the last message
/// is old.
///
/// Reads single messages in an exponential search from the end, followed by a binary search. An unreadable
/// message counts as new.
pub(crate) async fn first_new<F: Future<Output = Result<Option<Origin>, OperationError>>>(
    stored: Range<i64>,
    read: impl Fn(i64) -> F,
    is_new: impl Fn(Origin) -> bool,
) -> Result<i64, OperationError> {
    // The message before `low` is old, and the one at `high` is new.
    let Range { start: mut low, end: mut high } = stored;
    let mut step = 1_i64;
    while low < high {
        let offset = high.saturating_sub(step).max(low + (high - low) / 2);
        if read(offset).await?.is_none_or(&is_new) {
            high = offset;
        } else {
            low = offset + 1;
        }
        step = step.saturating_mul(2);
    }
    Ok(high)
}

/// Sends an optional request. The inner error means that the server does not serve it. The outer error is
/// transient, so a later request may succeed.
async fn call_optional<O: Operation>(
    client: &ClientCore,
    peer: &Peer,
    request: &O,
    retry_until: Instant,
) -> Result<Result<O::Response, OperationError>, OperationError> {
    let call = |options| operation::call(&client.transport, peer, request, Bytes::new(), options);
    let mut options = optional_call();
    let mut result = call(options).await;
    // A timeout is not a refusal: a broker is slow after a crash, and giving up could redeliver the whole
    // queue.
    while result.as_ref().is_err_and(is_unanswered) && Instant::now() < retry_until {
        let timeout = MAX_TIMEOUT.min(3 * options.deadline.budget());
        options.deadline = RequestDeadline::after(timeout).capped_at(retry_until);
        result = call(options).await;
    }
    match result {
        Err(error) if !is_unserved(&error) => Err(error),
        result => Ok(result),
    }
}

fn parse_time(millis: &str) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_millis(millis.parse().ok()?))
}

/// The longest timeout of a retried request, which bounds the delay that a lost request causes.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
/// Properties that show that a message passed through one of the broker's internal topics.
const OF_MOVED_MESSAGES: [&str; 4] = ["REAL_TOPIC", "TIMER_OUT_MS", PRODUCER_GROUP, RETRY_TOPIC];
