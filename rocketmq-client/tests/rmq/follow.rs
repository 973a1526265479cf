//! `rmq message read --follow`.

use rocketmq_client::{EmbeddedBroker, FaultSite};

use crate::process::{RunningProcess, rmq};

#[tokio::test]
async fn it_prints_new_messages_once_and_creates_no_group() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let run = async |line: &str| {
        let ended = rmq(&format!("{line} --namesrv {}", broker.namesrv())).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        ended.out
    };
    run("produce -t t --body older").await;
    run("produce -t t --body old").await;
    let follow = format!("message read -t t --follow --output json --namesrv {}", broker.namesrv());
    let mut reader = RunningProcess::start(&format!("{follow} --last 1 --count 3"));
    assert_eq!(reader.event().await["body"], "old");
    for body in ["new", "newer"] {
        run(&format!("produce -t t --body {body}")).await;
        assert_eq!(reader.event().await["body"], body);
    }
    assert_eq!(reader.end().await, (Some(0), "read 3 messages: 3 from broker-0".into()));
    assert!(!run("group list").await.contains("broker-0"));

    // Nothing shows when it has found the end, so messages are sent until one is printed.
    let mut reader = RunningProcess::start(&format!("{follow} --count 1"));
    let send = async {
        loop {
            run("produce -t t --body later").await;
        }
    };
    tokio::select! {
        event = reader.event() => assert_eq!(event["body"], "later"),
        () = send => {}
    }
}

#[tokio::test]
async fn it_goes_on_after_a_failure_of_its_broker_and_leaves_nothing_out() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    let connection = format!("-t t --namesrv {}", broker.namesrv());
    rmq(&format!("produce {connection} --body first")).await;
    let mut reader = RunningProcess::start(&format!(
        "message read {connection} --follow --offset 0 --count 2 --output json"
    ));
    assert_eq!(reader.event().await["body"], "first");
    broker.set_faults(FaultSite::Broker(0), ["code=11,answer=16:no".parse().unwrap()]).unwrap();
    rmq(&format!("produce {connection} --body second")).await;
    reader.wait_for_stderr("warning: retrying").await;
    broker.set_faults(FaultSite::Broker(0), []).unwrap();
    assert_eq!(reader.event().await["body"], "second");
    assert_eq!(reader.end().await.0, Some(0));
}
