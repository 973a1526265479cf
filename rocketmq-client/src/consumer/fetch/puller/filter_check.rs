//! Verifies for the puller that a broker can parse an SQL filter. In a pull, a broker silently ignores an
//! invalid filter and returns every message.

use rocketmq_transport::{Code, Peer};

use crate::{
    cluster::time_limit::until_silence,
    consumer::{
        fetch::{fetcher::Queue, request::PullTarget},
        filter::MessageFilter,
    },
    error::operation::OperationError,
    protocol::{
        code,
        consume::{check_filter::CheckFilter, pull::PullStatus},
        heartbeat::SubscriptionData,
        json::JsonBody,
        operation,
    },
};

/// What is known about the filter's validity at a queue's broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FilterState {
    Unchecked,
    /// The peer does not validate filters. [`prove`] tests the filter once a pull returns messages.
    Unproven,
    Valid,
}

impl FilterState {
    pub(super) const fn new(filter: &MessageFilter) -> Self {
        match filter {
            MessageFilter::Sql(_) => Self::Unchecked,
            MessageFilter::All | MessageFilter::Tags(_) | MessageFilter::TagExpression(_) => Self::Valid,
        }
    }
}

/// Asks the peer to check the filter.
pub(super) async fn check(queue: &Queue, peer: &Peer) -> Result<FilterState, OperationError> {
    let client = &queue.fetcher.client;
    let settings = &queue.topic().settings;
    let options = until_silence();
    let namespace = client.routes.namespace();
    let (expression_type, expression) = settings.filter.expression();
    let topic = namespace.qualify(&settings.topic);
    let request = CheckFilter {
        client_id: client.registration.client_id().to_owned(),
        group: namespace.qualify(&settings.group).into_owned(),
        subscription_data: SubscriptionData::new(topic.into_owned(), expression_type, &expression),
    };
    match operation::call(&client.transport, peer, &request, request.to_json(), options).await {
        Err(OperationError::Answer { code: Code::REQUEST_CODE_NOT_SUPPORTED, .. }) => {
            return Ok(FilterState::Unproven);
        }
        checked => checked?,
    }
    // The proxy accepts every filter.
    Ok(if client.routes.is_proxy(peer) { FilterState::Unproven } else { FilterState::Valid })
}

/// Resends a pull that returned messages, with the filter changed to match nothing. If messages still come
/// back, the broker cannot parse the filter.
pub(super) async fn prove(target: &PullTarget<'_>, offset: i64) -> Result<FilterState, OperationError> {
    // The line break terminates a trailing SQL comment in the filter.
    let nothing =
        MessageFilter::Sql(format!("FALSE AND ({}\n)", target.queue.topic().settings.filter.expression().1));
    match target.peek(offset, &nothing).await?.0 {
        PullStatus::Found(_) => Err(OperationError::Answer {
            code: code::SUBSCRIPTION_PARSE_FAILED,
            remark: "the broker ignores the SQL filter, because it is not valid".into(),
        }),
        PullStatus::NoneMatches => Ok(FilterState::Valid),
        PullStatus::NotFound | PullStatus::OffsetReset | PullStatus::OffsetInvalid => {
            Ok(FilterState::Unproven)
        }
    }
}
