//! A group that changes from POP to pulling while a message waits for its retry.

use std::time::Duration;

use rocketmq_client::StartPosition;
use rocketmq_transport::test_support::LogSink;
use tokio::time::{sleep, timeout};

use crate::{
    pop::basics::PATIENCE,
    support::{
        consumer_cases::{Kind, cases},
        setup::{BUDGET, pair},
    },
};

#[tokio::test]
async fn a_member_warns_of_the_retries_that_a_pop_consumer_has_left() {
    let cluster = pair().lock().await;
    let case = &cases(&cluster, "stranded", 1, &[Kind::Group])[0];
    let name = &*case.name;
    let client = case.client();
    case.send_to(&client, &case.queues().await[..1], 1).await;
    let pop =
        client.pop_consumer(name, name).start(StartPosition::Earliest).ack_timeout(BUDGET).build().unwrap();
    let delivery = timeout(PATIENCE, pop.receive()).await.unwrap().unwrap();
    pop.pause_all();
    delivery.retry_after(Duration::from_secs(1)).await.unwrap();
    pop.shutdown(BUDGET).await;
    client.shutdown(BUDGET).await;

    let retry_topic = format!("%RETRY%{name}_{name}");
    let is_stored = async {
        while case.offsets().queues(&retry_topic).await.is_err() {
            sleep(PAUSE).await;
        }
    };
    timeout(PATIENCE, is_stored).await.expect("a retry");

    let log = LogSink::install();
    let member = case.started(case.consumer(&case.client())).await;
    let warned = async {
        loop {
            match log.lines().into_iter().find(|line| line.message.contains("another kind of consumer")) {
                Some(line) => return line.fields,
                None => sleep(PAUSE).await,
            }
        }
    };
    let fields = timeout(PATIENCE, warned).await.expect("a warning");
    assert_eq!([&fields["retry_topic"], &fields["messages"]], [&retry_topic, "1"]);
    member.shutdown(BUDGET).await;
}

const PAUSE: Duration = Duration::from_millis(200);
