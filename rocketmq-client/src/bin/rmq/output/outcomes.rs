//! Reporting the outcomes of a call to several brokers.

use rocketmq_client::{AdminError, BrokerOutcome};
use rocketmq_transport::{Certainty, Excerpt};
use serde::Serialize;

use super::{OutputFormat, json, stdout};
use crate::error::CommandError;

/// The brokers that have succeeded, with their results.
pub(crate) fn successes<T>(outcomes: &[BrokerOutcome<T>]) -> impl Iterator<Item = (&str, &T)> {
    outcomes.iter().filter_map(|outcome| Some((&*outcome.broker, outcome.result.as_ref().ok()?)))
}

/// Fails with the errors of the brokers, if there are any.
pub(crate) fn require_all<T>(outcomes: &[BrokerOutcome<T>]) -> Result<(), CommandError> {
    require_none(outcomes.iter().filter_map(|outcome| outcome.result.as_ref().err()))
}

/// The same for what is read before a change.
pub(crate) fn require_plan<T>(outcomes: &[BrokerOutcome<T>]) -> Result<(), CommandError> {
    require_all(outcomes).map_err(|error| match error {
        CommandError::Failed(reason) => CommandError::Failed(format!("nothing was changed: {reason}")),
        other => other,
    })
}

/// Fails with `errors`, if there are any.
pub(crate) fn require_none(errors: impl Iterator<Item = impl ToString>) -> Result<(), CommandError> {
    let errors: Vec<_> = errors.map(|error| error.to_string()).collect();
    if errors.is_empty() { Ok(()) } else { Err(CommandError::failed(errors.join("; "))) }
}

/// Prints a line per broker about a change, which `done` names: "orders deleted".
pub(crate) fn print_changes<T>(
    outcomes: &[BrokerOutcome<T>],
    done: &str,
    output: OutputFormat,
) -> Result<(), CommandError> {
    let line = |outcome: &BrokerOutcome<T>| {
        let change = Change::new(outcome);
        let text = match change.outcome {
            ChangeOutcome::Done => done,
            ChangeOutcome::Failed => "failed",
            ChangeOutcome::Unknown => "outcome unknown",
        };
        match output {
            OutputFormat::Text => format!("{text} at {}\n", Excerpt::name(change.broker)).into_bytes(),
            OutputFormat::Json => json::line(&change),
        }
    };
    stdout::print(&outcomes.iter().flat_map(line).collect::<Vec<_>>())
}

/// The JSON object about a change at one broker.
#[derive(Serialize)]
pub(crate) struct Change<'a> {
    broker: &'a str,
    outcome: ChangeOutcome,
    #[serde(flatten)]
    failure: Option<Failure>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum ChangeOutcome {
    Done,
    Failed,
    Unknown,
}

impl<'a> Change<'a> {
    pub(crate) fn new<T>(BrokerOutcome { broker, result, .. }: &'a BrokerOutcome<T>) -> Self {
        let outcome = match result {
            Ok(_) => ChangeOutcome::Done,
            Err(error) if error.certainty() == Certainty::Unknown => ChangeOutcome::Unknown,
            Err(_) => ChangeOutcome::Failed,
        };
        Self { broker, outcome, failure: result.as_ref().err().map(Failure::from) }
    }
}

/// The JSON fields of an error.
#[derive(Serialize)]
pub(crate) struct Failure {
    code_id: &'static str,
    stage: String,
    error: String,
}

impl From<&AdminError> for Failure {
    fn from(error: &AdminError) -> Self {
        Self { code_id: error.code_id(), stage: error.stage().to_string(), error: error.to_string() }
    }
}
