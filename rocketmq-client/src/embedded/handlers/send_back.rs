//! Messages that a consumer returns.

use rocketmq_transport::{Code, Command, Response};

use super::{context::BrokerContext, response::success};
use crate::{
    embedded::{
        refusal::RequestRefusal,
        state::{
            store::{MessageContent, NewMessage},
            topic::{TopicConfig, TopicName},
        },
        unix_time::now_ms,
    },
    message::{properties, queue::RETRY_PREFIX},
    protocol::{consume::send_back::SendBack, operation::DecodeHeader},
};

/// Copies a message to the retry topic of its group, or to the dead letters if the request says so or it was the last attempt.
pub(super) fn send_back(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let header = SendBack::decode(request)?;
    let Some((topic, message)) = broker.state.store.message_at(broker.index, header.log_offset) else {
        let remark = format!("look message by offset failed, {}", header.log_offset);
        return Err(RequestRefusal::new(Code::SYSTEM_ERROR, remark));
    };
    let mut content = MessageContent::clone(&message.content);
    let is_dead = header.delay_level < 0 || content.reconsume_times >= MAX_RETRIES;
    let prefix = if is_dead { "%DLQ%" } else { RETRY_PREFIX };
    if content.property(properties::RETRY_TOPIC).is_none() {
        properties::append(&mut content.properties, properties::RETRY_TOPIC, &topic);
    }
    content.reconsume_times = content.reconsume_times.saturating_add(1);
    content.store_timestamp_ms = now_ms();
    broker.state.store.append(NewMessage {
        broker: broker.index,
        topic: TopicName::of_group(&format!("{prefix}{}", header.group))?,
        queue_id: 0,
        create_topic: Ok(TopicConfig::with_queues(1)),
        content,
    })?;
    Ok(success((), ""))
}

/// The default of brokers (`SubscriptionGroupConfig.retryMaxTimes`).
const MAX_RETRIES: i32 = 16;
