//! Prints the features and log fields of the workspace in the current folder, one per line.
//! `tests/scripts/api` checks that today's list includes the list of each release.

mod log_calls;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::log_calls::{LogCall, Sources};

fn main() -> Result<()> {
    print_features()?;
    print_log_fields()
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    /// The allowed registries, which are none for `publish = false`.
    publish: Option<Vec<String>>,
    features: BTreeMap<String, Vec<String>>,
}

/// Prints each feature of the published crates, and the features of our crates that it enables.
fn print_features() -> Result<()> {
    let output = Command::new("cargo").args(["metadata", "--no-deps", "--format-version", "1"]).output()?;
    ensure!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let Metadata { packages } = serde_json::from_slice(&output.stdout)?;
    for Package { name, publish, features } in packages {
        if publish.is_some_and(|registries| registries.is_empty()) {
            continue;
        }
        for (feature, enabled) in &features {
            println!("{name} {feature}");
            for other in enabled {
                if features.contains_key(other) || other.starts_with("rocketmq-") {
                    println!("{name} {feature} enables {other}");
                }
            }
        }
    }
    Ok(())
}

/// Prints the names of the events, and the level and fields of a failed request's log line and of each line
/// in `docs/observability.md`.
fn print_log_fields() -> Result<()> {
    let page = fs::read_to_string("docs/observability.md")?;
    let section = page.split("\n## ").find(|section| section.starts_with("Log lines"));
    let rows = section.context("docs/observability.md has no section on log lines")?.lines();
    let mut documented = vec![FAILED_REQUEST];
    documented.extend(rows.filter_map(|row| row.strip_prefix("| `")?.split(['`', '…']).next()));
    documented.retain(|line| !line.is_empty());

    let mut unseen = BTreeSet::from_iter(&documented);
    let Sources { calls, events } = log_calls::scan(Path::new("."))?;
    for event in events {
        println!("log event {event}");
    }
    for LogCall { level, message, fields } in calls {
        let message = message.as_deref().unwrap_or(FAILED_REQUEST);
        let Some(line) = documented.iter().find(|line| message.starts_with(**line)) else { continue };
        unseen.remove(line);
        println!("log line {line}: level {level}");
        for field in fields {
            println!("log line {line}: field {field}");
        }
    }
    ensure!(unseen.is_empty(), "documented log lines that no macro writes: {unseen:?}");
    Ok(())
}

/// Stands in for the message of a failed request's log line, which varies.
const FAILED_REQUEST: &str = "of a failed request";
