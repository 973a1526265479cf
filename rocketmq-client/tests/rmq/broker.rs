//! `rmq broker`.

use crate::process::{RunningProcess, rmq};

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn the_first_line_is_the_address_of_the_name_server_until_an_interrupt() {
    let mut broker = RunningProcess::start("broker --topic orders:2 --topic other");
    let address = broker.out.next_line().await.unwrap().expect("the address");
    let sent = rmq(&format!("produce --namesrv {address} --topic orders --count 4 --output json")).await;
    assert_eq!(sent.code, Some(0), "{sent:?}");
    let (events, _) = sent.events();
    let mut queues: Vec<_> = events.iter().map(|event| event["queue_id"].as_u64().unwrap()).collect();
    queues.sort_unstable();
    assert_eq!(queues, [0, 0, 1, 1]);
    broker.signal("INT").await;
    assert_eq!(broker.end().await.0, Some(0));
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn sigterm_ends_the_broker_as_an_interrupt_does() {
    let mut broker = RunningProcess::start("broker");
    broker.out.next_line().await.unwrap().expect("the address");
    broker.signal("TERM").await;
    assert_eq!(broker.end().await.0, Some(0));
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[tokio::test]
async fn standard_error_says_what_each_address_is_for() {
    let mut broker = RunningProcess::start("broker --brokers 2");
    let address = broker.out.next_line().await.unwrap().expect("the address");
    broker.wait_for_stderr(&format!("rmq produce --namesrv {address} --topic demo")).await;
    broker.wait_for_stderr("broker-0 listens on 127.0.0.1:").await;
    broker.wait_for_stderr("broker-1 listens on 127.0.0.1:").await;
    broker.wait_for_stderr("press Ctrl-C to stop").await;
    broker.signal("INT").await;
    assert_eq!(broker.end().await, (Some(0), String::new()));
}
