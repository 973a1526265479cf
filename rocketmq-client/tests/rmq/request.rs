//! `rmq request` and `rmq recall`.

use rocketmq_client::{Client, EmbeddedBroker, StartPosition};

use crate::process::{EXPIRY_MS, PATIENCE, rmq};

#[tokio::test]
async fn a_request_prints_its_reply_or_says_that_none_came() {
    let broker = EmbeddedBroker::builder().topic("prices", 1).start().await.unwrap();
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build().unwrap();
    let consumer = client
        .pop_consumer("shop", "prices")
        .start(StartPosition::Earliest)
        .ack_timeout(PATIENCE)
        .build()
        .unwrap();
    let producer = client.producer("shop").timeout(PATIENCE).build().unwrap();
    let replied = tokio::spawn(async move {
        let request = consumer.receive().await.unwrap();
        assert_eq!((&request.body()[..], request.tag()), (&b"apple"[..], Some("fruit")));
        producer.reply(&request, "12 cents").await.unwrap();
        request.ack().await.unwrap();
    });
    let line = format!("request --namesrv {} --topic prices --tag fruit --body", broker.namesrv());
    let ended = rmq(&format!("{line} apple")).await;
    assert_eq!((ended.code, &*ended.out), (Some(0), "12 cents\n"), "{ended:?}");
    replied.await.unwrap();

    let ended = rmq(&format!("{line} stone --timeout {EXPIRY_MS}")).await;
    assert_eq!((ended.code, &*ended.out), (Some(1), ""), "{ended:?}");
    assert!(ended.err.contains("RMQ-C13 no reply"), "{ended:?}");
}

#[tokio::test]
async fn a_delayed_message_is_recalled_by_the_handle_in_its_report() {
    let broker = EmbeddedBroker::builder().topic("reminders", 1).start().await.unwrap();
    let namesrv = broker.namesrv();
    let line = format!("produce --namesrv {namesrv} --topic reminders --delay 3600 --output json");
    let (events, _) = rmq(&line).await.events();
    let handle = events[0]["recall_handle"].as_str().expect("the message is delayed");
    let ended = rmq(&format!("recall --namesrv {namesrv} {handle}")).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");

    let ended = rmq(&format!("recall --namesrv {namesrv} nonsense")).await;
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.err.contains("the recall handle is invalid"), "{ended:?}");
}
