//! Processing one message on the request of an operator, whoever owns its queue.
//!
//! The message gets a queue of its own, which takes turns with the others but is never committed. So `run` and `receive` need no second path.

use std::{sync::Arc, time::Duration};

use rocketmq_transport::{Command, ErrorChain, Excerpt, Peer};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

use super::{backlog::Waiting, lease::Lease, member::Member, owned_queue::OwnedQueue};
use crate::{
    consumer::handler::run::PANICKED,
    message::received::ReceivedMessage,
    protocol::admin::consume_directly::{ConsumeResult, ConsumedDirectly},
};

/// The error says why the application has not given a result. If the future is dropped, the handler is stopped.
pub(super) async fn consume(
    member: &Member,
    broker: &Peer,
    request: &Command,
) -> Result<ConsumedDirectly, String> {
    let name = request.require::<String>("brokerName").map_err(|error| error.to_string())?.into();
    let record = member.topics[0].fetcher.settings.messages(request.body_bytes(), &name);
    let (began, mut result) = (Instant::now(), None);
    // A record can be a batch. The first failure is its result.
    for message in record {
        let message = message
            .and_then(|packed| packed.unpack())
            .map_err(|error| ErrorChain::new(&error).to_string())?;
        let processed = member.closing.run_until_cancelled(process(member, broker, message)).await;
        result = Some(result.unwrap_or(Ok(())).and(processed.ok_or("the member is shutting down")??));
    }
    let remark = result.ok_or("the request has no message")?.err();
    Ok(ConsumedDirectly {
        consume_result: match remark.as_deref() {
            None => ConsumeResult::Success,
            Some(PANICKED) => ConsumeResult::Exception,
            Some(_) => ConsumeResult::Later,
        },
        order: member.settings.is_ordered(),
        auto_commit: true,
        remark,
        elapsed_ms: began.elapsed().as_millis().try_into().unwrap_or(u64::MAX),
    })
}

/// The inner result is that of the application.
async fn process(
    member: &Member,
    broker: &Peer,
    message: ReceivedMessage,
) -> Result<Result<(), String>, String> {
    let (group, message_id) = (&member.group, Excerpt::name(message.message_id()));
    tracing::info!(%group, %message_id, "an operator has asked this member to process a message");
    // A dead letter, for example, is in none of the member's topics.
    let topic = member.topics.iter().find(|topic| *topic.name == *message.topic());
    let topic = Arc::clone(topic.unwrap_or(&member.topics[member.topics.len() - 1]));
    let queue = OwnedQueue::new(
        message.queue().clone(),
        topic,
        broker.clone(),
        Arc::clone(&member.turns),
        Arc::default(),
    );
    let _release = ReleaseOnDrop(&queue);
    let (operator, mut results) = mpsc::unbounded_channel();
    queue.operator.get_or_init(|| operator);
    queue.renew(Lease::begin());
    let ((series, _), offset) = (queue.progress.position(), message.queue_offset());
    queue.progress.add(series, 1, offset, None);
    queue.push(series, vec![(offset, Some(Waiting { message: message.into(), key: None }))]);
    loop {
        if let Ok(Some(result)) = timeout(MAX_WAIT, results.recv()).await {
            return Ok(result);
        }
        if queue.buffered().0 > 0 {
            return Err(format!("the application has not taken the message within {MAX_WAIT:?}"));
        }
    }
}

struct ReleaseOnDrop<'a>(&'a Arc<OwnedQueue>);

impl Drop for ReleaseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// Brokers wait 10 s for the response.
const MAX_WAIT: Duration = Duration::from_secs(8);
