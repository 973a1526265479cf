//! Operations on topics.

use rocketmq_transport::{Command, Response};

use super::{context::BrokerContext, response::success};
use crate::{
    embedded::{
        refusal::RequestRefusal,
        state::topic::{TopicConfig, TopicName},
    },
    message::validate::LIGHT_QUEUE_PREFIX,
    protocol::{
        admin::{
            create_topic::CreateTopic,
            topic_config::TopicConfigBody,
            topic_stats::{QueueOffsets, TopicStats},
        },
        json::JsonBody,
        operation::DecodeHeader,
    },
};

/// Creates a topic at this broker, or changes its settings there.
pub(super) fn create_topic(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let header = CreateTopic::decode(request)?;
    let config = TopicConfig {
        read_queues: header.read_queue_nums,
        write_queues: header.write_queue_nums,
        perm: header.perm,
        sys_flag: header.sys_flag,
    };
    broker.state.store.create_topic(broker.index, TopicName::new(&header.topic)?, config)?;
    Ok(success((), ""))
}

/// Deletes a topic at this broker, with its messages and the progress of groups in it.
pub(super) fn delete_topic(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let topic: String = request.require("topic")?;
    TopicName::new(&topic)?;
    broker.state.store.delete_topic(broker.index, &topic);
    broker.forget(|_, known| known == topic);
    Ok(success((), ""))
}

/// The settings of a topic.
pub(super) fn topic_config(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let topic_name: String = request.require("topic")?;
    // Respond like a broker with `enableLmq`, so that producers send messages for light queues.
    let is_light = topic_name.starts_with(LIGHT_QUEUE_PREFIX);
    let config = if is_light { TopicConfig::with_queues(1) } else { broker.topic_config(&topic_name)? };
    let settings = TopicConfigBody {
        topic_name,
        read_queue_nums: config.read_queues,
        write_queue_nums: config.write_queues,
        perm: config.perm,
        topic_sys_flag: config.sys_flag,
        ..TopicConfigBody::default()
    };
    Ok(success((), settings.to_json()))
}

/// The first offset, the end offset and the time of the last message of each queue of a topic.
pub(super) fn topic_stats(broker: BrokerContext<'_>, request: &Command) -> Result<Response, RequestRefusal> {
    let topic: String = request.require("topic")?;
    let config = broker.topic_config(&topic)?;
    let store = &broker.state.store;
    let offsets = (0..config.queues()).map(|queue_id| {
        let queue = broker.queue(&topic, queue_id);
        let offsets = QueueOffsets {
            min_offset: 0,
            max_offset: store.queue_len(queue),
            last_update_timestamp: store.store_times(queue).map_or(0, |(_, last)| last),
        };
        (broker.queue_name(queue), offsets)
    });
    Ok(success((), TopicStats { offset_table: offsets.collect() }.to_json()))
}
