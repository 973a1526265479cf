//! The requests of a member that has nothing to receive, beside those of Java's push consumer. [`METHOD`]
//! describes the measurement.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use rocketmq_client::Message;
use rocketmq_tests::relay::Relay;

use super::{CONCURRENCY, LIMIT, process::MemberProcess};
use crate::{
    Result,
    broker::Broker,
    foreign, messages,
    program::ClientProgram,
    quartiles::Quartiles,
    report,
    server::Backend,
    thresholds::{Check, IDLE_REQUESTS},
};

/// The requests in [`MINUTES`], by their code.
type Counts = BTreeMap<i32, u64>;

/// Measures all four members at the same time, and returns the text of the page and the checks of its
/// thresholds.
pub(crate) fn measure() -> Result<(String, Vec<Check>)> {
    let programs = [ClientProgram::members(), foreign::members()?];
    let counts = thread::scope(|scope| {
        let threads =
            QUEUES.map(|queues| programs.clone().map(|program| scope.spawn(move || count(program, queues))));
        threads.map(|pair| pair.map(|thread| thread.join().map_err(|_| "a measurement has panicked")?))
    });
    let mut text = String::new();
    let mut checks = Vec::new();
    for (queues, [ours, java]) in QUEUES.into_iter().zip(counts) {
        let pair = [ours?, java?];
        text += &format!("## {queues} queues\n\n{}\n", table(&pair));
        let figure = format!("{queues} queues: requests a minute of an idle member ÷ Java");
        checks.push(Check::new(figure, IDLE_REQUESTS, ratio(per_minute(&pair, |_| true))));
    }
    Ok((text + METHOD, checks))
}

/// Counts what one member sends to a name server and a broker that have no other client.
fn count(program: ClientProgram, queues: u32) -> Result<Counts> {
    // One start at a time: Java's consumer gives up if its first request takes 3 s.
    static STARTING: Mutex<()> = Mutex::new(());
    let starting = STARTING.lock();
    // Four brokers run at once and their speed does not matter, so they do without the optimizing compiler.
    let broker = Broker::start_with(Backend::Relayed, &[])?;
    fill(&broker, queues)?;
    let name_server = Relay::open(broker.cluster.namesrv(), Duration::ZERO)?;
    let relays = [&name_server, broker.relay()?];
    relays.into_iter().for_each(Relay::count_requests);
    let mut member = MemberProcess::start(program, Relay::address(broker.cluster.namesrv()))?;
    member.join(TOPIC, CONCURRENCY)?;
    wait_for_each_queue(&mut member, queues)?;
    drop(starting);
    thread::sleep(SETTLE_TIME);
    drop(relays.map(Relay::take_request_counts));
    thread::sleep(Duration::from_secs(60 * MINUTES));
    let mut counts = Counts::new();
    for (code, count) in relays.into_iter().flat_map(Relay::take_request_counts) {
        *counts.entry(code).or_default() += count;
    }
    // A member that has stopped would look cheap.
    if counts.get(&PULL_MESSAGE).is_none_or(|&pulls| pulls < MINUTES * u64::from(queues)) {
        return Err(format!("{} has not kept pulling {queues} queues: {counts:?}", member.name).into());
    }
    Ok(counts)
}

/// Stores a message in each queue, and shuts the producer down.
fn fill(broker: &Broker, queues: u32) -> Result<()> {
    broker.cluster.create_topic(TOPIC, queues)?;
    broker.runtime.block_on(async {
        for queue in 0..queues {
            broker.producer.send_with(Message::new(TOPIC, "."), messages::to_queue(TOPIC, queue)).await?;
        }
        broker.producer.shutdown(LIMIT).await;
        Ok(())
    })
}

fn wait_for_each_queue(member: &mut MemberProcess, queues: u32) -> Result<()> {
    let start = Instant::now();
    let mut received = HashSet::new();
    while received.len() < queues as usize {
        if start.elapsed() > LIMIT {
            return Err(format!("{} has read only {} of {queues} queues", member.name, received.len()).into());
        }
        thread::sleep(Duration::from_millis(500));
        received.extend(member.deliveries()?.into_iter().map(|(_, queue, ..)| queue));
    }
    Ok(())
}

/// `pair` has our counts, followed by Java's.
fn table(pair: &[Counts; 2]) -> String {
    let kinds = KINDS.map(|(kind, name)| (name, per_minute(pair, |code| code == kind)));
    let others = per_minute(pair, |code| KINDS.iter().all(|&(kind, _)| code != kind));
    let rows = [("**all**", per_minute(pair, |_| true))].into_iter().chain(kinds).chain([("others", others)]);
    let rows = rows.map(|(name, [ours, java])| {
        vec![name.to_owned(), ours.to_string(), java.to_string(), report::shown(ratio([ours, java]))]
    });
    report::table(&["requests a minute", "`GroupConsumer`", "Java", "÷ Java"].map(str::to_owned), rows)
}

fn per_minute(pair: &[Counts; 2], is_counted: impl Fn(i32) -> bool) -> [f64; 2] {
    pair.each_ref().map(|counts| {
        let counted = counts.iter().filter(|&(&code, _)| is_counted(code));
        counted.map(|(_, count)| count).sum::<u64>() as f64 / MINUTES as f64
    })
}

fn ratio([ours, java]: [f64; 2]) -> Option<Quartiles> {
    Quartiles::of((java > 0.0).then(|| ours / java))
}

const TOPIC: &str = "idle";
const QUEUES: [u32; 2] = [8, 1_000];
/// Longer than the 35 s for which our member watches the stored offset of a new queue.
const SETTLE_TIME: Duration = Duration::from_secs(60);
const MINUTES: u64 = 2;
const PULL_MESSAGE: i32 = 11;
/// The request codes with a row of their own.
const KINDS: [(i32, &str); 7] = [
    (PULL_MESSAGE, "pulls"),
    (15, "commits of offsets"),
    (14, "reads of offsets"),
    (38, "lists of members"),
    (41, "locks"),
    (34, "heartbeats"),
    (105, "routes"),
];
const METHOD: &str = "## Method

`GroupConsumer::run` is compared with `DefaultMQPushConsumer` 5.5.0, both with default settings. Each is the only member of its group, and the only client of a
name server and a broker 5.5.0. It receives one message from each queue, and then nothing. After a minute, relays in front of both servers count its requests for
two minutes, one-way requests included. There is one round. Timers decide the counts, but a starved machine lowers those of 1,000 queues.
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_includes_requests_without_a_row() {
        let table = table(&[Counts::from([(11, 40), (203, 20)]), Counts::from([(11, 40)])]);
        for row in ["| **all** | 30 | 20 | 1.5", "| pulls | 20 | 20 | 1", "| others | 10 | 0 |  |"] {
            assert!(table.contains(row), "{table}");
        }
    }
}
