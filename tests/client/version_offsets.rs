//! Offsets and resets at old brokers.

use std::{sync::Arc, time::Duration};

use rocketmq_client::{BrokerSelection, Client, ResetPoint};
use rocketmq_transport::{Command, HeaderEncoding};

use crate::{
    network::{COMMIT, COMMITTED, Network, ONE_BROKER, Reply, Scripted, answer},
    pull_network::offsets,
    versions::V4_9_0,
};

const RESET: i32 = 222;

fn body(text: &'static str) -> Reply {
    Reply::Body(Duration::ZERO, text)
}

/// A broker of `version` with the group `billing`, which has no members, and one queue with the offsets `0..203`. `script` has the first say.
fn old_broker(
    version: i16,
    script: impl Fn(&Command) -> Option<Reply> + Send + Sync + 'static,
) -> (Network, Scripted) {
    let network = Network::default();
    network.peer("ns:1", |request, _| match request.code().0 {
        106 => body(r#"{"brokerAddrTable":{"a":{"cluster":"c","brokerName":"a","brokerAddrs":{0:"a:1"}}}}"#),
        _ => body(ONE_BROKER),
    });
    let broker = network.peer("a:1", move |request, _| {
        script(request).unwrap_or_else(|| match request.code().0 {
            201 => body(r#"{"subscriptionGroupTable":{"billing":{"groupName":"billing"}}}"#),
            202 => body(
                r#"{"offsetTable":{{"brokerName":"a","queueId":0,"topic":"orders"}:{"minOffset":0,"maxOffset":203,"lastUpdateTimestamp":1}}}"#,
            ),
            RESET if request.language().as_deref() == Some("RUST") => answer(1, "java.lang.NullPointerException"),
            203 | RESET => answer(206, "not online"),
            COMMITTED => Reply::Offset(Duration::ZERO, 7),
            _ => answer(0, ""),
        })
    });
    broker.set_version(version);
    (network, broker)
}

#[tokio::test(start_paused = true)]
async fn a_reset_names_a_language_that_old_brokers_know() {
    for encoding in [HeaderEncoding::Json, HeaderEncoding::Binary] {
        let (network, broker) = old_broker(V4_9_0, |_| None);
        let client = Client::builder().namesrv("ns:1").connector(Arc::new(network)).header_encoding(encoding);
        let admin = client.build().unwrap().admin();
        let reset = admin.reset_offsets("billing", "orders", ResetPoint::Latest, &BrokerSelection::All).await;
        assert_eq!(reset.unwrap().remove(0).result.unwrap()[0].to, 203);
        assert_eq!(broker.seen(RESET)[0].language().as_deref(), Some("OTHER"));
        assert_eq!(offsets(&broker, COMMIT, "commitOffset"), [203]);
    }
}
