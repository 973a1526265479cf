//! A complete service: it receives orders and sends an invoice for each, until SIGTERM or Ctrl-C.
//!
//! Its argument is the path of a configuration file such as `service.json` in this folder. Its tests are in
//! `tests.rs`.

mod billing;

use std::{
    collections::HashMap,
    env, fs, io,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rocketmq_client::{Client, ClientConfig, GroupConsumer, GroupConsumerConfig, ProducerConfig};
use serde::Deserialize;

use self::billing::Billing;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    concurrency: NonZeroUsize,
    /// A file that exists while the service is ready, for a readiness probe.
    ready_file: PathBuf,
    prices: HashMap<String, u32>,
    client: ClientConfig,
    producer: ProducerConfig,
    consumer: GroupConsumerConfig,
}

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let terminated = termination().context("cannot listen for signals")?;
    let path = env::args().nth(1).context("usage: service <configuration file>")?;
    let config = read_config(&path).with_context(|| format!("cannot read {path}"))?;
    // Remove the file that a killed process may have left behind.
    set_ready(&config.ready_file, false)?;

    let client = Client::builder().config(&config.client).build()?;
    let producer = client.producer("billing").config(&config.producer).build()?;
    let consumer = client.group_consumer("billing").config(&config.consumer).build()?;
    let billing = Arc::new(Billing::new(config.prices, producer));

    let shared = Arc::clone(&billing);
    let running = consumer.spawn(config.concurrency, move |order| Arc::clone(&shared).handle(order));
    let ended = tokio::select! {
        () = terminated => Ok(()),
        ran = running => ran.map(drop).context("cannot receive orders"),
        Err(error) = report_readiness(&consumer, &config.ready_file) => Err(error),
    };

    let unready = set_ready(&config.ready_file, false);
    // Handlers finish, and can still send. The offsets are committed, and other members take over the queues.
    let report = client.shutdown(GRACE_PERIOD).await;
    tracing::info!(invoices = billing.invoices(), "stopped");
    ended.and(unready)?;
    ensure!(report.unfinished == 0, "the shutdown has left work unfinished: {report:?}");
    Ok(())
}

fn read_config(path: &str) -> Result<Config> {
    // Some editors begin a file with a byte order mark.
    Ok(serde_json::from_str(fs::read_to_string(path)?.trim_start_matches('\u{feff}'))?)
}

/// Makes `file` exist whenever the consumer has started and can reach at least one broker.
async fn report_readiness(consumer: &GroupConsumer, file: &Path) -> Result<!> {
    while let Err(error) = consumer.start().await {
        if error.is_permanent() {
            return Err(error).context("cannot receive orders");
        }
        tracing::warn!(%error, "not ready");
    }
    loop {
        set_ready(file, consumer.status().is_ready())?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn set_ready(file: &Path, is_ready: bool) -> Result<()> {
    let changed = match (is_ready, file.exists()) {
        (true, false) => fs::write(file, ""),
        (false, true) => fs::remove_file(file),
        _ => Ok(()),
    };
    changed.with_context(|| format!("cannot update {}", file.display()))
}

/// Installs the signal handlers immediately, so that a signal during startup is not missed.
#[cfg(unix)]
fn termination() -> io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

#[cfg(windows)]
fn termination() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = tokio::signal::windows::ctrl_c()?;
    Ok(async move { interrupt.recv().await.unwrap_or_default() })
}

/// Less than the 30 s after which Kubernetes kills a process.
const GRACE_PERIOD: Duration = Duration::from_secs(20);
