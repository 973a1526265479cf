//! The reading commands of `rmq` beside those of `mqadmin`, each as a whole process.

use std::{
    env,
    process::Command,
    time::{Duration, Instant},
};

use rocketmq_client::{Client, GroupConsumer, Message, MessageFilter, QueuePosition, SendReceipt};
use tokio::time::timeout;

use crate::{Result, broker::Broker, foreign, program::ClientProgram, quartiles::Quartiles, report::number};

/// The arguments of `rmq`, those of `mqadmin`, and a text that both must print. Words in capitals stand for values of one message.
const COMMANDS: [[&str; 3]; 12] = [
    ["cluster", "clusterList", "broker-a"],
    ["topic list", "topicList", "orders"],
    ["route --topic orders", "topicRoute -t orders", "broker-a"],
    ["offsets --topic orders", "topicStatus -t orders", "broker-a"],
    ["group list", "consumerProgress", "billing"],
    ["group describe -g billing", "consumerProgress -g billing -s true", "orders"],
    ["message get -t orders --id ID", "queryMsgByUniqueKey -t orders -i ID", "ID"],
    ["message get -t orders --id OFFSET_ID", "queryMsgById -t orders -i OFFSET_ID", "ID"],
    ["message get -t orders --key order-0", "queryMsgByKey -t orders -k order-0", "ID"],
    [
        "message get -t orders --broker broker-a --queue QUEUE --offset 0",
        "queryMsgByOffset -t orders -b broker-a -i QUEUE -o 0",
        "ID",
    ],
    ["message read -t orders", "printMsg -t orders", "ID"],
    ["dlq list -g billing", "printMsg -t %DLQ%billing", "ID"],
];

/// Measures all commands, and returns the text of the page.
pub(crate) fn measure(Broker { cluster, runtime, .. }: &Broker) -> Result<String> {
    let programs =
        [ClientProgram::new("rmq", env::current_exe()?.with_file_name("rmq"), &[]), foreign::mqadmin()?];
    cluster.create_topic("orders", 4)?;
    let namesrv = cluster.namesrv().to_string();
    let (first, member) = runtime.block_on(async { timeout(LIMIT, populate(&namesrv)).await })??;
    cluster.wait_for_index()?;
    let run = |side: usize, row: &[&str; 3]| {
        let mut command = programs[side].command();
        command.args(row[side].split(' ').map(|word| value(word, &first))).env("NAMESRV_ADDR", &namesrv);
        milliseconds(command, &value(row[2], &first))
    };
    // Otherwise the side that comes first would wait for the broker to load its classes.
    COMMANDS.iter().try_for_each(|row| run(0, row).map(drop))?;
    run(1, &COMMANDS[0])?;
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for row in &COMMANDS {
        let times = (0..RUNS).map(|_| run(0, row)).collect::<Result<Vec<_>>>()?;
        ours.extend(Quartiles::of(times).map(|times| times.median));
        theirs.push(run(1, row)?);
    }
    runtime.block_on(async { _ = member.shutdown(LIMIT).await });
    Ok(format!(
        "Twelve reading commands of `rmq` take {} ms each; those of `mqadmin`, which starts a JVM for each, take {} ms.\n\n{METHOD}",
        range(ours)?,
        range(theirs)?
    ))
}

fn range(times: Vec<f64>) -> Result<String> {
    let Quartiles { min, max, .. } = Quartiles::of(times).ok_or("no command was measured")?;
    Ok(format!("{} to {}", number(min), number(max)))
}

/// Stores the messages, and lets a member give up every tenth. Returns the first message, which is one of those, and the member.
async fn populate(namesrv: &str) -> Result<(SendReceipt, GroupConsumer)> {
    let client = Client::builder().namesrv(namesrv).build()?;
    let producer = client.producer("shop").timeout(LIMIT).build()?;
    let message = |number| {
        Message::new("orders", "x".repeat(128)).with_keys([format!("order-{number}")]).with_flag(number)
    };
    let first = producer.send(message(0)).await?;
    for number in 1..MESSAGES {
        producer.send(message(number)).await?;
    }
    let member = client.group_consumer("billing").subscribe("orders", MessageFilter::All);
    let member = member.start(QueuePosition::Earliest).commit_interval(Duration::from_millis(200)).build()?;
    for _ in 0..MESSAGES {
        let delivery = member.receive().await?;
        if delivery.flag() % 10 == 0 { delivery.dead_letter("benchmark").await? } else { delivery.ack() }
    }
    Ok((first, member))
}

fn value(word: &str, message: &SendReceipt) -> String {
    match word {
        "ID" => message.message_id().to_owned(),
        "OFFSET_ID" => message.offset_message_id().to_owned(),
        "QUEUE" => message.queue().id().to_string(),
        word => word.to_owned(),
    }
}

/// The time from the start of a process to its end. `mqadmin` has the exit code 0 after a failure, too, so the output is checked.
fn milliseconds(mut command: Command, expected: &str) -> Result<f64> {
    let began = Instant::now();
    let ended = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let elapsed = began.elapsed();
    if !ended.status.success() || !String::from_utf8_lossy(&ended.stdout).contains(expected) {
        return Err(format!("{command:?} has failed, or has not printed {expected:?}: {ended:?}").into());
    }
    Ok(elapsed.as_secs_f64() * 1e3)
}

const MESSAGES: i32 = 1_000;
/// The runs of each command of `rmq`.
const RUNS: usize = 5;
const LIMIT: Duration = Duration::from_secs(120);

const METHOD: &str = "## Method

A time is that of a whole process, from its start to its end, with its output in a pipe. That of `mqadmin` includes the start of Java. Its main class of
version 5.5.0 is started directly, with Java's default settings and without logs. Each command of `rmq` runs five times, and then that of `mqadmin` once.

One name server and one broker of version 5.5.0 run on the same machine. The topic has 1,000 messages of 128 bytes in 4 queues. The group has one member and
100 dead letters. Each output must contain an expected value.

The commands show the cluster, topics, routes, offsets, groups, messages and dead letters.
Each is paired with the nearest one of `mqadmin`, which may do more: `consumerProgress` without a group also prints the lag of each, and the queries by
id and offset also ask which groups have consumed the message. A lookup by id or key that finds nothing is not measured: `rmq` then waits a second for the index.
";
