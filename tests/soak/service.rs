//! An application that runs every kind of producer and consumer on one client. It prints what it does and
//! retains nothing, so its memory use reflects only the client.

use std::{alloc::System, fs, io, num::NonZeroUsize, path::Path, time::Duration};

use anyhow::{Context, Result};
use fastrand::Rng;
use rocketmq_client::{Client, QueuePosition, StartPosition};
use rocketmq_tests::member::{self, MAX_ATTEMPTS};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::{runtime::Handle, task::JoinSet, time::sleep};

use crate::{SHARED_GROUPS, TOPICS, producers, quota::Quotas, requests, transactions::Transactions};

/// The service that generates the traffic, is never restarted, and is measured for leaks.
pub(crate) const LONG_LIVED: &str = "long-lived";
/// The service that is killed and redeployed.
pub(crate) const REPLACED: &str = "replaced";

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Runs until SIGTERM, or until a part fails.
#[tokio::main(worker_threads = 2)]
pub(crate) async fn run(name: &str, name_server: &str, address_map: &str, database: &Path) -> Result<()> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let client = Client::builder().namesrv(name_server).address_map(address_map).build()?;
    let mut parts = JoinSet::new();
    for (topic, _) in &TOPICS[..2] {
        parts.spawn(pop(client.clone(), topic, format!("pop.{name}")));
    }
    // Pull consumers do not share queues, so each service has one topic.
    parts.spawn(pull(client.clone(), TOPICS[2 + usize::from(name != LONG_LIVED)].0, format!("pull.{name}")));
    parts.spawn(requests::reply(client.clone()));
    let transactions = Transactions::new(&client, database)?;
    if name == LONG_LIVED {
        transactions.start().await;
        spawn_traffic(&client, &transactions, &mut parts)?;
        parts.spawn(print_resources());
    } else {
        parts.spawn(transactions.orphan_on_command());
    }
    let join = async |(group, mode)| member::run(&client, group, mode, &format!("{group}.{name}")).await;
    tokio::select! {
        Some(ended) = parts.join_next() => ended??,
        reports = async { tokio::join!(join(SHARED_GROUPS[0]), join(SHARED_GROUPS[1])) } => eprintln!("{reports:?}"),
    }
    eprintln!("{:?}", client.shutdown(Duration::from_secs(10)).await);
    Ok(())
}

fn spawn_traffic(
    client: &Client,
    transactions: &Transactions,
    parts: &mut JoinSet<Result<()>>,
) -> Result<()> {
    let quotas = Quotas::default();
    producers::spawn(client, &quotas.sends, parts)?;
    let requester = client.producer("requests").build()?;
    for task in 0..32 {
        parts.spawn(transactions.clone().run(quotas.transactions.clone(), Rng::with_seed(task)));
        parts.spawn(requests::ask(requester.clone(), quotas.requests.clone(), task));
    }
    parts.spawn(quotas.follow_commands());
    Ok(())
}

async fn pop(client: Client, topic: &str, name: String) -> Result<()> {
    let consumer = client.pop_consumer("pop", topic).wait_for_topic().start(StartPosition::Earliest);
    let consumer = consumer.max_attempts(MAX_ATTEMPTS).invisible_time(Duration::from_secs(20));
    let consumer = consumer.max_buffered(POP_CONCURRENCY.get()).build()?;
    consumer.run(POP_CONCURRENCY, |message| member::handle(name.clone(), message)).await?;
    Ok(())
}

async fn pull(client: Client, topic: &str, name: String) -> Result<()> {
    let consumer =
        client.pull_consumer("pull", topic).wait_for_topic().start(QueuePosition::Earliest).build()?;
    loop {
        let message = consumer.receive().await?;
        member::print_call(&name, "handled", &message, member::now());
        message.ack();
    }
}

async fn print_resources() -> Result<()> {
    loop {
        sleep(Duration::from_millis(230)).await;
        let stats = ALLOCATOR.stats();
        let heap = stats.bytes_allocated.saturating_sub(stats.bytes_deallocated) / 1024;
        let status = fs::read_to_string("/proc/self/status")?;
        let resident = status.split_whitespace().skip_while(|&word| word != "RssAnon:").nth(1);
        let files = fs::read_dir("/proc/self/fd")?.filter_map(|file| fs::read_link(file.ok()?.path()).ok());
        let sockets = files.filter(|target| target.to_string_lossy().starts_with("socket:")).count();
        let tasks = Handle::current().metrics().num_alive_tasks();
        println!("holds {heap} {} {tasks} {sockets}", resident.context("the status has no RssAnon")?);
    }
}

/// This is high because each ack waits for a disk flush.
const POP_CONCURRENCY: NonZeroUsize = NonZeroUsize::new(128).expect("not zero");
