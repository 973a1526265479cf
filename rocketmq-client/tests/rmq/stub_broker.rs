//! Servers with fixed responses.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use rocketmq_transport::{AclSigner, Code, Command, Fields, Handler, Header, Response, Server, ServerConfig};
use tokio::sync::Semaphore;

/// A name server and broker in one, which responds to sends when the test allows it.
#[derive(Debug)]
pub(crate) struct StubBroker {
    address: OnceLock<SocketAddr>,
    /// Refuses every request that is not signed with these credentials, if there are any.
    signer: Option<AclSigner>,
    /// One permit for each send that has arrived.
    pub(crate) arrived: Semaphore,
    /// One permit for each response to a send.
    pub(crate) allowed: Semaphore,
}

impl StubBroker {
    /// Starts to listen.
    pub(crate) async fn start(signer: Option<AclSigner>) -> (Server, Arc<Self>) {
        Self::start_with(signer, ServerConfig::default()).await
    }

    /// The same with other settings, such as a version.
    pub(crate) async fn start_with(signer: Option<AclSigner>, config: ServerConfig) -> (Server, Arc<Self>) {
        let (arrived, allowed) = (Semaphore::new(0), Semaphore::new(0));
        let broker = Arc::new(Self { address: OnceLock::new(), signer, arrived, allowed });
        let server = Server::bind(([127, 0, 0, 1], 0).into(), Arc::clone(&broker), config);
        let server = server.await.expect("there is a free port");
        broker.address.set(server.local_addr()).expect("it is set once");
        (server, broker)
    }

    fn route(&self) -> Bytes {
        let address = self.address.get().expect("it is set before a client connects");
        let queues =
            r#"[{"brokerName":"peer","readQueueNums":4,"writeQueueNums":4,"perm":6,"topicSysFlag":0}]"#;
        let brokers = format!(r#"[{{"cluster":"c","brokerName":"peer","brokerAddrs":{{"0":"{address}"}}}}]"#);
        format!(r#"{{"queueDatas":{queues},"brokerDatas":{brokers}}}"#).into()
    }
}

impl Handler for StubBroker {
    async fn handle(&self, request: Command, _: SocketAddr) -> Option<Response> {
        let respond = |code, header, body| Some(Response { code, remark: None, header, body });
        if self.signer.as_ref().is_some_and(|signer| !signer.has_signed(&request)) {
            return respond(NO_PERMISSION, Box::new(()), Bytes::new());
        }
        match request.code() {
            ROUTE => respond(Code::SUCCESS, Box::new(()), self.route()),
            SEND => {
                self.arrived.add_permits(1);
                self.allowed.acquire().await.expect("it is never closed").forget();
                let is_unreplicated = request.field("b").is_some_and(|topic| topic == "unreplicated");
                let status = if is_unreplicated { SLAVE_NOT_AVAILABLE } else { Code::SUCCESS };
                respond(status, Box::new(StubReceipt), Bytes::new())
            }
            _ => respond(Code::SUCCESS, Box::new(()), Bytes::new()),
        }
    }
}

/// The header of the response to every send.
struct StubReceipt;

impl Header for StubReceipt {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.str("msgId", "7F00000100002A9F0000000000001000");
        fields.int("queueId", 0);
        fields.int("queueOffset", 0);
    }
}

/// Starts a server of this version with a body for each request code. An empty body stands for an exception.
pub(crate) async fn canned(version: i16, bodies: impl Into<Vec<(i32, String)>>) -> Server {
    let mut config = ServerConfig::default();
    config.version = version;
    let handler = Arc::new(Bodies(bodies.into()));
    Server::bind(([127, 0, 0, 1], 0).into(), handler, config).await.expect("a free port")
}

#[derive(Debug)]
struct Bodies(Vec<(i32, String)>);

impl Handler for Bodies {
    async fn handle(&self, request: Command, _: SocketAddr) -> Option<Response> {
        let (_, body) = self.0.iter().find(|(code, _)| Code(*code) == request.code())?;
        let code = if body.is_empty() { Code::SYSTEM_ERROR } else { Code::SUCCESS };
        Some(Response { code, remark: None, header: Box::new(()), body: body.clone().into() })
    }
}

const ROUTE: Code = Code(105);
const SEND: Code = Code(310);
const SLAVE_NOT_AVAILABLE: Code = Code(11);
const NO_PERMISSION: Code = Code(16);
