//! `rmq doctor` at Apache's proxy.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use rocketmq_transport::{Code, Command, Fields, Handler, Header, Response, Server, ServerConfig};
use serde_json::json;

use crate::doctor::finds;

#[tokio::test]
async fn the_refusals_of_a_proxy_are_findings() {
    for (refused, remark, finding) in [
        (105, "check signature failed.", "wrong-secret-key"),
        (105, "User:shop is not found.", "wrong-access-key"),
        (105, FORBIDDEN, "forbidden"),
        (370, FORBIDDEN, "forbidden"),
    ] {
        let proxy = start(Proxy { refusal: Some((refused, remark)), ..Proxy::default() }).await;
        finds(&format!("{} -t t --access-key shop", proxy.local_addr()), &[finding]).await;
    }
}

const FORBIDDEN: &str = "User:shop has no permission to access Topic:t from 127.0.0.1, no matched policies.";

async fn start(proxy: Proxy) -> Server {
    let proxy = Arc::new(proxy);
    let server = Server::bind(([127, 0, 0, 1], 0).into(), proxy.clone(), ServerConfig::default())
        .await
        .expect("a free port");
    proxy.announced.get_or_init(|| server.local_addr());
    server
}

#[derive(Debug, Default)]
struct Proxy {
    /// The address in its routes. Default: its own.
    announced: OnceLock<SocketAddr>,
    /// A request code, and the remark with which it is refused.
    refusal: Option<(i32, &'static str)>,
}

impl Handler for Proxy {
    async fn handle(&self, request: Command, _: SocketAddr) -> Option<Response> {
        let broker = json!({"brokerName": "a", "brokerAddrs": {"0": self.announced.get()}});
        let queues = json!({"brokerName": "a", "readQueueNums": 1, "writeQueueNums": 1, "perm": 6});
        let route = json!({"brokerDatas": [broker], "queueDatas": [queues]}).to_string();
        let (code, remark) = match (request.code().0, self.refusal) {
            (code, Some((refused, remark))) if code == refused => (Code::SYSTEM_ERROR, Some(remark.into())),
            (30 | 34 | 105, _) => (Code::SUCCESS, None),
            _ => return Some(Response::not_supported(request.code())),
        };
        Some(Response { code, remark, header: Box::new(ProxyFields), body: route.into() })
    }
}

struct ProxyFields;

impl Header for ProxyFields {
    fn write(&self, fields: &mut Fields<'_>) {
        fields.bool("TRACE_ON", false);
    }
}
