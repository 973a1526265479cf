//! Consumers in separate processes, while one of two brokers and one consumer are killed, and another
//! consumer is suspended.

use std::{
    env,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use rocketmq_client::Message;
use rocketmq_tests::apache::{Cluster, Member, Process, wait_for};

use crate::{
    pop::basics::send,
    support::{
        consumer_log::{ConsumerLog, KilledBroker, last_ack},
        setup::{BUDGET, client, pair},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn every_message_is_acked_although_a_broker_and_a_consumer_are_killed_and_another_is_suspended() {
    let count = env::var("CONSUMED_MESSAGES").map_or(MESSAGES, |count| count.parse().expect("a number"));
    let mut cluster = pair().lock().await;
    cluster.create_topic("consumed", 4).expect("running brokers");
    let client = client(&cluster);
    let messages = |count| (0..count).map(|number: usize| Message::new("consumed", number.to_string()));
    let sent_before = send(&client, messages(count)).await;
    let [mut suspended, mut killed] = ["suspended", "killed"].map(|name| start_consumer(&cluster, name));
    wait_for_acks([&mut suspended, &mut killed], count / 2);

    cluster.kill(Member::Broker(0)).expect("a running process");
    killed.kill().expect("a running process");
    let mut replacement = start_consumer(&cluster, "replacement");
    thread::scope(|scope| {
        scope.spawn(|| {
            suspended.freeze().expect("a running process");
            thread::sleep(SUSPENSION);
            suspended.thaw().expect("a frozen process");
        });
        cluster.restart(Member::Broker(0)).unwrap_or_else(|error| panic!("{error}"));
    });

    // The broker may have executed the killed consumer's last acks, so these messages need not be
    // redelivered.
    let before = killed.lines();
    let last_acks = ConsumerLog::read([&*before]).unconfirmed();
    wait_for_acks([&mut suspended, &mut replacement], count - last_acks - last_ack(&before));
    let sent_after = send(&client, messages(AFTER)).await;
    let sent = &sent_before | &sent_after;
    wait_until_quiet([&mut suspended, &mut replacement], |[one, other]| {
        let log = ConsumerLog::read([one, other, &before]);
        let (received, unconfirmed) = (log.ids(), log.unconfirmed());
        if received == sent && unconfirmed <= last_acks {
            return Ok(());
        }
        Err(format!("{} of {} received, {unconfirmed} unconfirmed", received.len(), sent.len()))
    });

    let after = [&suspended, &replacement].map(Process::lines);
    let log = ConsumerLog::read(after.iter().chain([&before]).map(String::as_str));
    let counts = log.check(KilledBroker { name: "broker-a", sent_before: &sent_before });
    println!("{count} messages were sent before the kill and {AFTER} after it: {counts:?}");
    assert!(log.ids() == sent, "{} of {} received", log.ids().len(), count + AFTER);
    assert!(counts.unconfirmed <= last_acks, "{counts:?}");
    assert_eq!(stored_and_consumed(&cluster).await, (count + AFTER, count + AFTER));
}

fn start_consumer(cluster: &Cluster, name: &str) -> Process {
    let program = Path::new(env!("CARGO_BIN_EXE_consumer-process"));
    let invisible_seconds = INVISIBLE_TIME.as_secs().to_string();
    let process = cluster.start_client(name, program, &["workers", "consumed", &invisible_seconds]);
    process.unwrap_or_else(|error| panic!("{error}"))
}

/// Blocks until the processes have reported `count` confirmed acks.
fn wait_for_acks(processes: [&mut Process; 2], count: usize) {
    wait_for_output(processes, |[one, other]| match last_ack(one) + last_ack(other) {
        acks if acks >= count => Ok(()),
        acks => Err(format!("{acks} acks of {count}")),
    });
}

/// Waits until the processes have written nothing for [`QUIET`], and `complete` accepts their output. It
/// blocks.
fn wait_until_quiet(processes: [&mut Process; 2], complete: impl Fn([&str; 2]) -> Result<(), String>) {
    let (mut last, mut since) = (0, Instant::now());
    wait_for_output(processes, |[one, other]| {
        let written = one.len() + other.len();
        if written != last {
            (last, since) = (written, Instant::now());
        }
        if since.elapsed() >= QUIET {
            complete([one, other])
        } else {
            Err(format!("{written} bytes of output"))
        }
    });
}

/// Waits until `check` accepts the output of two running processes. It blocks.
fn wait_for_output(mut processes: [&mut Process; 2], mut check: impl FnMut([&str; 2]) -> Result<(), String>) {
    let check = || {
        for process in &mut processes {
            process.check_running().unwrap_or_else(|error| panic!("{error}"));
        }
        check(processes.each_ref().map(|process| process.lines()).each_ref().map(String::as_str))
    };
    wait_for("consumers", LIMIT, check).unwrap_or_else(|error| panic!("{error}"));
}

/// The numbers of messages that are stored, and that the brokers have delivered, by their offsets.
async fn stored_and_consumed(cluster: &Cluster) -> (usize, usize) {
    cluster.wait_for_index().expect("running brokers");
    // Another client may still have the route from before the restart.
    let offsets = client(cluster).offsets().timeout(BUDGET);
    let queues = offsets.queues("consumed").await.expect("the topic exists");
    let latest =
        offsets.latest(queues.clone()).await.into_iter().map(|(_, offset)| offset.expect("an offset"));
    let committed = offsets.committed("workers", queues).await.into_iter();
    let committed = committed.map(|(_, offset)| offset.expect("an offset").unwrap_or_default());
    let count = |sum: i64| usize::try_from(sum).expect("a count");
    (count(latest.sum()), count(committed.sum()))
}

/// The number of messages that are sent before the kill. `CONSUMED_MESSAGES` sets another one, such
/// as 100000.
const MESSAGES: usize = 40_000;
/// The number of messages that are sent after the restart.
const AFTER: usize = 1_000;
const INVISIBLE_TIME: Duration = Duration::from_secs(10);
/// Shorter than the invisible time, so that the consumer can still ack what it has.
const SUSPENSION: Duration = Duration::from_secs(6);
/// Longer than a broker takes to deliver a message again after its invisible time.
const QUIET: Duration = Duration::from_secs(18);
/// Longer than a restart takes, with the invisible time after it.
const LIMIT: Duration = Duration::from_secs(300);
