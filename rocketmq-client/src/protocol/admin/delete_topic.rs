//! Deleting a topic.

use rocketmq_transport::{Code, Command, Fields, Header};

use crate::protocol::{code, operation::Operation};

/// The header of both requests (`DeleteTopicRequestHeader`, `DeleteTopicFromNamesrvRequestHeader`).
#[derive(Debug)]
pub(crate) struct DeleteRequest<const CODE: i32> {
    pub(crate) topic: String,
    /// Limits the deletion of a route to the brokers of this cluster. Name servers before 4.9.4 ignore it.
    pub(crate) cluster: Option<String>,
}

/// Deletes the settings and the queues at a broker.
pub(crate) type DeleteTopic = DeleteRequest<{ code::DELETE_TOPIC_IN_BROKER.0 }>;
/// Deletes the route at a name server.
pub(crate) type DeleteRoute = DeleteRequest<{ code::DELETE_TOPIC_IN_NAMESRV.0 }>;

impl<const CODE: i32> Header for DeleteRequest<CODE> {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("topic", &self.topic);
        fields.opt_str("clusterName", self.cluster.as_deref());
    }
}

impl<const CODE: i32> Operation for DeleteRequest<CODE> {
    const CODE: Code = Code(CODE);
    type Response = ();

    fn decode_response(response: &Command) -> Option<()> {
        (response.code() == Code::SUCCESS).then_some(())
    }
}
