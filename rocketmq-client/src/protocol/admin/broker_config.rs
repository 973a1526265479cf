//! The settings of a broker. A proxy does not serve the request.

use std::collections::BTreeMap;

use rocketmq_transport::{Code, Command, Fields, Header};

use crate::protocol::{code, operation::Operation};

/// The request, which has no fields.
#[derive(Debug)]
pub(crate) struct GetBrokerConfig;

impl Header for GetBrokerConfig {
    fn write(&self, _: &mut Fields<'_>) {}
}

impl Operation for GetBrokerConfig {
    const CODE: Code = code::GET_BROKER_CONFIG;
    /// The values by name. They may include passwords, so check
    /// `ClientCore::may_read_broker_settings` first.
    type Response = BTreeMap<String, String>;

    fn decode_response(response: &Command) -> Option<Self::Response> {
        let text = (response.code() == Code::SUCCESS).then(|| String::from_utf8_lossy(response.body()))?;
        let settings = text.lines().filter_map(|line| line.split_once('='));
        Some(settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }
}
