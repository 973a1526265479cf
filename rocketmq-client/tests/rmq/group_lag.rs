//! What `rmq` says about a group that is behind, and how it gets past one message.
//!
//! The embedded broker passes no request on to a member, so all findings here rest on offsets. The suite at
//! Apache's broker has the causes.

use std::{num::NonZeroUsize, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, HandlerError, Message, MessageFilter, QueuePosition};
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    process::{PATIENCE, ProcessOutput, RunningProcess, rmq},
    released::canned_cluster,
};

fn client(broker: &EmbeddedBroker) -> Client {
    Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings")
}

async fn run(broker: &EmbeddedBroker, line: &str) -> ProcessOutput {
    rmq(&format!("{line} --namesrv {}", broker.namesrv())).await
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn the_doctor_finds_a_growing_lag_but_no_group_that_catches_up_or_is_idle() {
    let broker =
        EmbeddedBroker::builder().topic("t", 1).topic("old", 1).topic("idle", 1).start().await.unwrap();
    run(&broker, "produce -t old --count 2000").await;
    let producer = client(&broker).producer("shop").timeout(PATIENCE).build().unwrap();
    let mut traffic = JoinSet::new();
    traffic.spawn(async move {
        while producer.send(Message::new("t", "body")).await.is_ok() {
            sleep(Duration::from_millis(10)).await;
        }
    });
    let check = async |group: &str, topic: &str, is_finding: bool| {
        let member = client(&broker).group_consumer(group).subscribe(topic, MessageFilter::All);
        let member = member.start(QueuePosition::Earliest).build().unwrap();
        drop(member.spawn(NonZeroUsize::MIN, async |_| {
            sleep(Duration::from_millis(300)).await;
            Ok::<_, HandlerError>(())
        }));
        member.start().await.unwrap();
        // The age of the messages is the subject.
        sleep(Duration::from_secs(3)).await;
        let lines =
            [format!("doctor -g {group} --stuck-after 1 --watch 5"), format!("group describe -g {group}")];
        let (doctor, described) = tokio::join!(run(&broker, &lines[0]), run(&broker, &lines[1]));
        assert_eq!(
            (doctor.code, doctor.out.contains("growing-lag")),
            (Some(is_finding.into()), is_finding),
            "{doctor:?}"
        );
        described.out
    };
    let (slow, catching_up, idle) = tokio::join!(
        check("slow", "t", true),
        check("catching-up", "old", false),
        check("idle", "idle", false)
    );
    for part in
        ["oldest waiting message: ", " out a second, over ", "time to catch up: the lag does not shrink"]
    {
        assert!(slow.contains(part), "{part}: {slow}");
    }
    assert!(
        catching_up.contains("time to catch up: about ") && !idle.contains("rates"),
        "{catching_up}{idle}"
    );
}

#[tokio::test]
async fn a_watch_has_rates_from_its_second_look_on() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    run(&broker, "group create -g g").await;
    let line =
        format!("group describe -g g --watch --interval 200ms --output json --namesrv {}", broker.namesrv());
    let mut watch = RunningProcess::start(&line);
    assert_eq!(watch.event().await["flow"], Value::Null);
    assert_eq!(watch.event().await["flow"]["in_per_second"], json!(0.0));
}

#[tokio::test]
async fn a_reset_of_one_queue_moves_no_other_and_a_wrong_one_changes_nothing() {
    let broker = EmbeddedBroker::builder().brokers(2).topic("t", 2).start().await.unwrap();
    run(&broker, "produce -t t --count 12").await;
    let offsets = client(&broker).offsets().timeout(PATIENCE);
    let queues = offsets.queues("t").await.unwrap();
    offsets.commit("g", queues.iter().map(|queue| (queue.clone(), 1))).await.into_complete().unwrap();
    let reset = async |more: &str| run(&broker, &format!("group reset -g g -t t --yes {more}")).await;
    for (more, error) in [
        ("--queue 1 --offset 2", "select the broker of the queue, one of broker-0, broker-1"),
        ("--brokers broker-1 --queue 2 --offset 2", "no queue 2 at broker broker-1"),
        ("--brokers broker-1 --queue 1 --offset 99", "and not 99"),
        ("--queue 1 --to latest", "cannot be used with"),
        ("--queue 1", "--offset"),
    ] {
        let ended = reset(more).await;
        assert!(ended.code != Some(0) && ended.err.contains(error), "{more}: {ended:?}");
    }
    let ended = reset("--brokers broker-1 --queue 1 --offset 2").await;
    assert!(ended.code == Some(0) && ended.out.contains("broker-1  1      1     2   skips 1\n"), "{ended:?}");
    let committed = offsets.committed("g", queues).await.into_complete().unwrap();
    assert_eq!(Vec::from_iter(committed.into_iter().flat_map(|(_, offset)| offset)), [1, 1, 1, 2]);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn the_plan_counts_what_a_member_may_repeat_and_a_group_without_one_gets_that_as_its_cause() {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.unwrap();
    run(&broker, "produce -t t --count 51").await;
    let member = client(&broker).group_consumer("g").subscribe("t", MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).build().unwrap();
    let hung = member.receive().await.unwrap();
    for _ in 0..50 {
        member.receive().await.unwrap().ack();
    }
    client(&broker).offsets().commit("g", [(hung.queue().clone(), 0)]).await.into_complete().unwrap();
    let reset = "group reset -g g -t t --broker broker-0 --queue 0 --offset 1";
    let plan = run(&broker, reset).await.out;
    assert!(plan.contains("skips 1; may repeat up to 50 later ones\n"), "{plan}");
    let plan: Value = run(&broker, &format!("{reset} --output json")).await.out.parse().unwrap();
    assert_eq!(plan["queues"][0]["may_repeat"], 50);
    let with_member = run(&broker, "group describe -g g --interval 0").await;
    assert!(with_member.out.contains(&format!("#1      {}\n", member.member_id())), "{with_member:?}");

    member.shutdown(Duration::from_secs(2)).await;
    let without = run(&broker, "group describe -g g --interval 100ms").await;
    assert!(
        without.out.contains("not shrink at these rates\ncause: the group has no members\n"),
        "{without:?}"
    );
    assert!(!format!("{with_member:?}{without:?}").contains("proxy"), "{with_member:?}{without:?}");
    run(&broker, "group reset -g g -t t --to latest --yes").await;
    let idle = run(&broker, "group describe -g g --interval 100ms").await.out;
    assert!(idle.ends_with("time to catch up: it has caught up\n"), "{idle}");
}

#[tokio::test]
async fn a_cpp_member_that_reports_minus_one_as_unsigned_is_described() {
    for name in ["commitOffset", "cachedMsgMinOffset", "cachedMsgMaxOffset"] {
        let [namesrv, _broker] = canned_cluster(&[], json!({ name: u64::MAX.to_string() })).await;
        let described =
            rmq(&format!("group describe -g running --output json -n {}", namesrv.local_addr())).await;
        let group: Value = described.out.parse().unwrap();
        assert_eq!(group["queues"][0]["owners"], json!(["m"]), "{name}: {described:?}");
    }
}
