//! Dispatching requests to their handlers by request code.

mod ack;
mod clients;
mod context;
mod fastjson;
mod groups;
mod offsets;
mod pop;
mod pull;
mod query;
mod queue_locks;
mod recall;
mod replies;
mod response;
mod routes;
mod send;
mod send_back;
mod topics;
mod transactions;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use rocketmq_transport::{ClientHandle, Code, Command, Handler, Response};

use self::context::BrokerContext;
pub(super) use self::transactions::check_transactions;
use crate::{
    embedded::{
        refusal::RequestRefusal,
        state::{BrokerNode, ClusterState, ServerRole},
    },
    protocol::{produce::send::SendStatus, served::code},
    runtime::sync::Mutex,
};

/// Handles the requests to one server.
#[derive(Debug)]
pub(crate) struct ServerHandler {
    pub(crate) state: Arc<ClusterState>,
    pub(crate) role: ServerRole,
    connections: Mutex<BTreeMap<SocketAddr, ClientHandle>>,
}

impl ServerHandler {
    pub(crate) fn new(state: Arc<ClusterState>, role: ServerRole) -> Self {
        Self { state, role, connections: Mutex::default() }
    }

    /// Completes when the client at `remote` has closed its side of the connection. Its long polls must
    /// complete then, or they would keep our side open, and a client that shuts down waits for that to close.
    async fn client_closed(&self, remote: SocketAddr) {
        let client = self.connections.lock().get(&remote).cloned();
        if let Some(client) = client {
            client.closed().await;
        }
    }

    fn name_server(&self, request: &Command) -> Result<Response, RequestRefusal> {
        let nodes = nodes(&self.state)?;
        match request.code() {
            code::GET_ROUTEINFO_BY_TOPIC => routes::topic_route(&self.state, nodes, request),
            code::GET_BROKER_CLUSTER_INFO => Ok(routes::cluster_info(nodes, &self.state.stopped)),
            code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => Ok(routes::topic_list(&self.state)),
            // Nothing to delete: routes are derived from the brokers' topics.
            code::DELETE_TOPIC_IN_NAMESRV => Ok(response::success((), "")),
            _ => Err(unsupported(request)),
        }
    }

    /// Handles a request to the broker with this index. Only pulls and POPs can be held.
    async fn broker(
        &self,
        index: usize,
        request: &Command,
        remote: SocketAddr,
    ) -> Result<Response, RequestRefusal> {
        let broker = BrokerContext { state: &self.state, index, node: &nodes(&self.state)?[index] };
        match request.code() {
            // Boxed, so that the future of every other request is not as large as that of a held pull.
            code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => {
                Box::pin(pull::pull_message(broker, request, self.client_closed(remote))).await
            }
            code::POP_MESSAGE => {
                Box::pin(pop::pop_message(broker, request, self.client_closed(remote))).await
            }
            _ => Self::answer_at_once(broker, request, remote),
        }
    }

    /// Each operation has a line here, and an entry in the documentation of
    /// [`EmbeddedBroker`](crate::EmbeddedBroker).
    fn answer_at_once(
        broker: BrokerContext<'_>,
        request: &Command,
        remote: SocketAddr,
    ) -> Result<Response, RequestRefusal> {
        match request.code() {
            code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE => {
                send::send_message(broker, request, remote)
            }
            code::RECALL_MESSAGE => recall::recall_message(broker, request),
            code::SEND_REPLY_MESSAGE | code::SEND_REPLY_MESSAGE_V2 => {
                replies::send_reply(broker, request, remote)
            }
            code::ACK_MESSAGE => ack::ack_message(broker, request),
            code::BATCH_ACK_MESSAGE => ack::ack_batch(broker, request),
            code::CHANGE_MESSAGE_INVISIBLETIME => ack::change_invisible_time(broker, request),
            code::CONSUMER_SEND_MSG_BACK => send_back::send_back(broker, request),
            code::QUERY_MESSAGE => query::query_message(broker, request),
            code::VIEW_MESSAGE_BY_ID => query::view_message(broker, request),
            code::GET_MAX_OFFSET => offsets::max_offset(broker, request),
            code::GET_MIN_OFFSET => offsets::min_offset(request),
            code::SEARCH_OFFSET_BY_TIMESTAMP => offsets::search_offset(broker, request),
            code::GET_EARLIEST_MSG_STORETIME => offsets::earliest_store_time(broker, request),
            code::QUERY_CONSUMER_OFFSET => offsets::committed_offset(broker, request),
            code::UPDATE_CONSUMER_OFFSET => offsets::commit_offset(broker, request),
            code::INVOKE_BROKER_TO_RESET_OFFSET => offsets::reset_offsets(broker, request),
            code::DELETE_TOPIC_IN_BROKER => topics::delete_topic(broker, request),
            code::DELETE_SUBSCRIPTIONGROUP => groups::delete_group(broker, request),
            code::UPDATE_AND_CREATE_TOPIC => topics::create_topic(broker, request),
            code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => groups::update_group(broker, request),
            code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => Ok(groups::all_groups(broker)),
            code::GET_CONSUMER_CONNECTION_LIST => groups::connections(broker, request),
            // Members ask this to learn whether their group is set to POP, and warn if the request fails.
            code::QUERY_ASSIGNMENT => Ok(response::success((), r#"{"messageQueueAssignments":[]}"#)),
            code::GET_PRODUCER_CONNECTION_LIST => groups::producer_connections(broker, request),
            code::QUERY_TOPIC_CONSUME_BY_WHO => groups::topic_groups(broker, request),
            code::GET_CONSUME_STATS => groups::consume_stats(broker, request),
            code::QUERY_CONSUME_TIME_SPAN => groups::time_spans(broker, request),
            code::GET_BROKER_RUNTIME_INFO => Ok(runtime_info()),
            code::GET_TOPIC_CONFIG => topics::topic_config(broker, request),
            code::GET_TOPIC_STATS_INFO => topics::topic_stats(broker, request),
            code::END_TRANSACTION => transactions::end_transaction(broker, request),
            code::HEART_BEAT => clients::heartbeat(broker, request, remote),
            code::UNREGISTER_CLIENT => clients::unregister(broker, request, remote),
            code::GET_CONSUMER_LIST_BY_GROUP => clients::consumer_list(broker, request),
            code::CHECK_CLIENT_CONFIG => pull::check_filter(request),
            code::LOCK_BATCH_MQ => queue_locks::lock_queues(broker, request),
            code::UNLOCK_BATCH_MQ => queue_locks::unlock_queues(broker, request),
            _ => Err(unsupported(request)),
        }
    }
}

impl Handler for ServerHandler {
    async fn handle(&self, request: Command, remote: SocketAddr) -> Option<Response> {
        let handled = match self.role {
            ServerRole::NameServer => self.name_server(&request),
            ServerRole::Broker { index, id } => match self.check(&request, id) {
                // Only masters have to know the clients.
                Ok(()) if id > 0 && is_about_clients(request.code()) => Ok(response::success((), "")),
                Ok(()) => self.broker(index, &request, remote).await,
                Err(refusal) => Err(refusal),
            },
        };
        Some(handled.unwrap_or_else(Response::from))
    }

    /// A broker stores a message before it finds that the message is not durable.
    fn is_partial_success(&self, request: &Command, status: Code) -> bool {
        matches!(request.code(), code::SEND_MESSAGE | code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE)
            && SendStatus::of(status).is_some_and(|status| status != SendStatus::Stored)
    }

    fn connected(&self, remote: SocketAddr, client: ClientHandle) {
        self.connections.lock().insert(remote, client.clone());
        if let ServerRole::Broker { index, id: 0 } = self.role {
            self.state.clients.connect((index, remote), client);
        }
    }

    fn disconnected(&self, remote: SocketAddr) {
        self.connections.lock().remove(&remote);
        if let ServerRole::Broker { index, id: 0 } = self.role {
            clients::notify_members(&self.state.clients.disconnect((index, remote)));
        }
    }
}

impl ServerHandler {
    /// Refuses a request to a broker that is not signed, or that only a master can serve.
    fn check(&self, request: &Command, id: usize) -> Result<(), RequestRefusal> {
        if let Some(access) = &self.state.access {
            access.check(request)?;
        }
        if id == 0 || is_served_by_replicas(request.code()) || is_about_clients(request.code()) {
            return Ok(());
        }
        // The response of a real replica to a send.
        let remark = "[REJECTREQUEST]system busy, start flow control for a while";
        Err(RequestRefusal::new(Code::SYSTEM_BUSY, remark))
    }
}

const fn is_about_clients(code: Code) -> bool {
    matches!(code, code::HEART_BEAT | code::UNREGISTER_CLIENT)
}

/// Whether a replica serves requests with this code. A replica shares its master's messages, and stores none.
const fn is_served_by_replicas(code: Code) -> bool {
    matches!(
        code,
        code::PULL_MESSAGE
            | code::LITE_PULL_MESSAGE
            | code::QUERY_MESSAGE
            | code::VIEW_MESSAGE_BY_ID
            | code::GET_BROKER_RUNTIME_INFO
            | code::GET_MAX_OFFSET
            | code::GET_MIN_OFFSET
            | code::SEARCH_OFFSET_BY_TIMESTAMP
            | code::GET_EARLIEST_MSG_STORETIME
            | code::QUERY_CONSUMER_OFFSET
            | code::GET_CONSUMER_LIST_BY_GROUP
            | code::DELETE_TOPIC_IN_BROKER
    )
}

fn nodes(state: &ClusterState) -> Result<&[BrokerNode], RequestRefusal> {
    let starting = || RequestRefusal::new(Code::SYSTEM_BUSY, "the embedded broker is still starting");
    state.nodes.get().map(Vec::as_slice).ok_or_else(starting)
}

/// The embedded broker is not an Apache release, and keeps no statistics.
fn runtime_info() -> Response {
    response::success((), r#"{"table":{"brokerVersionDesc":"embedded"}}"#)
}

fn unsupported(request: &Command) -> RequestRefusal {
    if request.code() == code::GET_CONSUMER_RUNNING_INFO {
        // `rmq group describe` asks this of each broker, and the usual status would make it suspect a proxy.
        return RequestRefusal::new(Code::SYSTEM_ERROR, "the embedded broker does not ask members");
    }
    let remark = format!("request type {} not supported", request.code());
    RequestRefusal::new(Code::REQUEST_CODE_NOT_SUPPORTED, remark)
}
