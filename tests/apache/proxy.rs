//! Producers and pull consumers behind Apache's proxy.

use rocketmq_client::{Message, QueuePosition};
use tokio::time::timeout;

use crate::{
    audit::Audit,
    consumer::{PATIENCE, send},
    setup::{client_at, proxied},
};

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_sent_and_pulled() {
    let (cluster, proxy) = proxied();
    cluster.create_typed_topic("proxied", 2, "NORMAL").expect("a running broker");
    let (client, audit) = (client_at(proxy), Audit::new("proxied"));
    audit.sent(send(&client, (0..10).map(|number| Message::new("proxied", number.to_string()))).await);
    let consumer = client.pull_consumer("proxied", "proxied").start(QueuePosition::Earliest);
    let consumer = consumer.build().expect("the settings are valid");
    while audit.undelivered() > 0 {
        let received = timeout(PATIENCE, consumer.receive()).await.expect("a message in time");
        audit.handled([received.unwrap_or_else(|error| panic!("{error}")).message_id()]);
    }
    audit.assert_complete(cluster).await;
}
