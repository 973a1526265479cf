//! `rmq cluster`.

use std::process::ExitCode;

use rocketmq_client::BrokerDescription;
use serde::Serialize;

use crate::{
    connect::{admin, args::AdminArgs},
    error::CommandError,
    output::{
        OutputFormat, json,
        outcomes::{Failure, require_none},
        stderr, stdout,
        table::{cell, optional_cell, table},
    },
};

/// Prints each master and replica.
pub(crate) async fn run(args: AdminArgs) -> Result<ExitCode, CommandError> {
    let brokers = admin(&args.client)?.describe_cluster().await?;
    stderr::warn_if_partial(&brokers);
    let reports = brokers.entries.iter().map(BrokerReport::new);
    stdout::print(&match args.output {
        OutputFormat::Text => table(&HEADER, reports.map(|report| report.row())).into_bytes(),
        OutputFormat::Json => reports.flat_map(|report| json::line(&report)).collect(),
    })?;
    for nodes in brokers.entries.chunk_by(|one, other| one.name == other.name) {
        if nodes.iter().all(|node| node.id != 0) {
            stderr::print(&format!("warning: broker {} has no master", cell(&nodes[0].name)));
        }
    }
    require_none(brokers.entries.iter().filter_map(|broker| broker.status.as_ref().err()))?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Serialize)]
struct BrokerReport<'a> {
    cluster: &'a str,
    broker: &'a str,
    id: i64,
    address: &'a str,
    version: Option<&'a str>,
    stored_per_second: Option<f64>,
    delivered_per_second: Option<f64>,
    disk_used: Option<f64>,
    #[serde(flatten)]
    failure: Option<Failure>,
}

impl<'a> BrokerReport<'a> {
    fn new(broker: &'a BrokerDescription) -> Self {
        let status = broker.status.as_ref().ok();
        Self {
            cluster: &broker.cluster,
            broker: &broker.name,
            id: broker.id,
            address: &broker.address,
            version: status.and_then(|it| it.version.as_deref()),
            stored_per_second: status.and_then(|it| it.stored_per_second),
            delivered_per_second: status.and_then(|it| it.delivered_per_second),
            disk_used: status.and_then(|it| it.disk_used),
            failure: broker.status.as_ref().err().map(Failure::from),
        }
    }

    fn row(&self) -> Vec<String> {
        let rate = |rate: Option<f64>| optional_cell(rate.map(|rate| format!("{rate:.1}")));
        vec![
            cell(self.cluster),
            cell(self.broker),
            if self.id == 0 { "master".into() } else { format!("replica {}", self.id) },
            cell(self.address),
            optional_cell(self.version),
            rate(self.stored_per_second),
            rate(self.delivered_per_second),
            optional_cell(self.disk_used.map(|used| format!("{:.0}%", used * 100.0))),
            if self.failure.is_some() { "failed" } else { "" }.into(),
        ]
    }
}

const HEADER: [&str; 8] = ["CLUSTER", "BROKER", "ROLE", "ADDRESS", "VERSION", "IN/S", "OUT/S", "DISK"];
