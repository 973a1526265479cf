//! `rmq route`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use rocketmq_client::TopicBroker;
use rocketmq_transport::Excerpt;
use serde::Serialize;

use crate::{
    connect::{args::ClientArgs, client},
    error::CommandError,
    output::{
        OutputFormat,
        json::{self, micros},
        stderr, stdout,
        table::table,
    },
};

#[derive(Debug, Args)]
pub(crate) struct RouteArgs {
    /// The topic
    #[arg(short, long, value_name = "NAME")]
    pub(crate) topic: String,

    /// Output format: text prints a table; json prints one object
    #[arg(long, value_enum, default_value_t = OutputFormat::Text)]
    pub(crate) output: OutputFormat,

    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// Prints the brokers of a topic.
pub(crate) async fn run(args: RouteArgs) -> Result<ExitCode, CommandError> {
    let admin = client(&args.client.connect)?.admin().timeout(args.client.timeout());
    let listing = admin.route_listing(&args.topic).await?;
    stderr::warn_if_partial(&listing);
    let brokers = listing.entries;
    let elapsed = listing.response_time;
    stdout::print(&match args.output {
        OutputFormat::Text => text(&brokers, elapsed).into_bytes(),
        OutputFormat::Json => json::line(&RouteReport {
            topic: &args.topic,
            elapsed_us: micros(elapsed),
            brokers: brokers.iter().map(BrokerReport::from).collect(),
        }),
    })?;
    Ok(ExitCode::SUCCESS)
}

fn text(brokers: &[TopicBroker], elapsed: Duration) -> String {
    let row = |broker: &TopicBroker| {
        let permissions = match (broker.is_readable, broker.is_writable) {
            (true, true) => "read, write",
            (true, false) => "read",
            (false, true) => "write",
            (false, false) => "none",
        };
        let address = |address: &String| Excerpt::name(address).to_string();
        vec![
            Excerpt::name(&broker.name).to_string(),
            permissions.to_owned(),
            broker.read_queues.to_string(),
            broker.write_queues.to_string(),
            broker.master.as_ref().map_or_else(|| "none".to_owned(), address),
            broker.replicas.iter().map(address).collect::<Vec<_>>().join(", "),
        ]
    };
    let header = ["BROKER", "PERMISSIONS", "READ QUEUES", "WRITE QUEUES", "MASTER", "REPLICAS"];
    let ms = elapsed.as_secs_f64() * 1_000.0;
    format!("{}the name server answered after {ms:.1} ms\n", table(&header, brokers.iter().map(row)))
}

#[derive(Serialize)]
struct RouteReport<'a> {
    topic: &'a str,
    /// The name server's response time, including the time to connect.
    elapsed_us: u64,
    brokers: Vec<BrokerReport<'a>>,
}

#[derive(Serialize)]
struct BrokerReport<'a> {
    broker: &'a str,
    master: Option<&'a str>,
    replicas: &'a [String],
    readable: bool,
    writable: bool,
    read_queues: u32,
    write_queues: u32,
}

impl<'a> From<&'a TopicBroker> for BrokerReport<'a> {
    fn from(broker: &'a TopicBroker) -> Self {
        Self {
            broker: &broker.name,
            master: broker.master.as_deref(),
            replicas: &broker.replicas,
            readable: broker.is_readable,
            writable: broker.is_writable,
            read_queues: broker.read_queues,
            write_queues: broker.write_queues,
        }
    }
}
