//! `rmq produce --transaction commit` succeeds only if the commits have taken effect.

use std::time::Duration;

use rocketmq_client::{EmbeddedBroker, FaultSite};

use crate::process::{EXPIRY_MS, RunningProcess, rmq};

/// A broker with `fault` that asks about open transactions after `check_interval`, and the command that
/// commits three messages there.
async fn broker(fault: &str, check_interval: Duration) -> (EmbeddedBroker, String) {
    let fault = fault.parse().expect("a valid fault");
    let broker = EmbeddedBroker::builder().topic("t", 1).fault(FaultSite::EveryBroker, fault);
    let broker = broker.transaction_check_interval(check_interval).start().await.expect("a free port");
    let line = format!("produce --namesrv {} --topic t --count 3 --transaction commit", broker.namesrv());
    (broker, line)
}

#[tokio::test]
async fn it_waits_for_the_check_of_a_commit_that_was_not_carried_out() {
    let (broker, line) = broker("code=37,times=2,answer=2:busy", Duration::from_secs(1)).await;
    let ended = rmq(&line).await;
    assert_eq!((ended.code, broker.stored_count("t")), (Some(0), 3), "{ended:?}");
}

#[tokio::test]
async fn commits_that_stay_unconfirmed_are_named_and_fail_the_run() {
    let (_broker, line) = broker("code=37,answer=2:busy", NO_CHECK).await;
    let ended = rmq(&format!("{line} --commit-wait 0 --timeout {EXPIRY_MS} --output json")).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let (events, summary) = ended.events();
    let unconfirmed = &summary["unconfirmed_commits"];
    assert_eq!(unconfirmed["count"], 3);
    assert!(events.iter().all(|event| unconfirmed["msg_ids"].as_array().unwrap().contains(&event["msg_id"])));
}

#[cfg_attr(not(unix), ignore = "needs signals")]
#[cfg_attr(unix, ignore = "long: tests/run has it")]
#[tokio::test]
async fn an_interrupt_ends_the_wait() {
    let (_broker, line) = broker("code=37,answer=2:busy", NO_CHECK).await;
    let mut process = RunningProcess::start(&format!("{line} --commit-wait 3600 --timeout {EXPIRY_MS}"));
    process.wait_for_stderr("waiting up to 3600 s").await;
    process.signal("INT").await;
    let (code, rest) = process.end().await;
    assert!(code == Some(1) && rest.contains("3 commits are unconfirmed"), "{code:?} {rest}");
}

/// An interval that no test reaches.
const NO_CHECK: Duration = Duration::from_secs(24 * 3_600);
