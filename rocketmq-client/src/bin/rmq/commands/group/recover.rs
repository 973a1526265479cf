//! `rmq group recover`.

use rocketmq_client::StrandedRetries;
use serde_json::json;

use super::{
    args::{GroupArgs, RecoverGroupArgs},
    output::stranded_json,
};
use crate::{
    connect::admin,
    error::CommandError,
    output::{
        OutputFormat, json,
        outcomes::{print_changes, require_all, require_none, require_plan},
        stderr,
        wrap::hanging,
    },
};

pub(super) async fn run(args: RecoverGroupArgs) -> Result<(), CommandError> {
    let GroupArgs { name, admin: common } = &args.group;
    let admin = admin(&common.client)?;
    let group = admin.describe_group(name).await?;
    require_plan(&group.brokers)?;
    require_none(group.stranded_retries_errors().map(|error| format!("nothing was changed: {error}")))?;
    let retries = Vec::from_iter(group.stranded_retries().cloned());
    if retries.is_empty() {
        stderr::print("no stranded retries were found; after a change to POP, start the consumers first");
        return Ok(());
    }
    args.confirm.confirm(&Vec::from_iter(retries.iter().flat_map(|it| plan(it, common.output))))?;
    let outcomes = admin.recover_retries(name, &retries).await?;
    print_changes(&outcomes, "retries moved", common.output)?;
    require_all(&outcomes).inspect_err(|_| {
        stderr::print("note: some retries may have been moved; run the command again to move the rest");
    })
}

fn plan(retries: &StrandedRetries, output: OutputFormat) -> Vec<u8> {
    let readers = if retries.pop_topic.is_some() { "group" } else { "POP" };
    match output {
        OutputFormat::Text => {
            hanging("plan: ", &format!("move {retries} to the retry topic of {readers} consumers"))
                .into_bytes()
        }
        OutputFormat::Json => {
            json::line(&json!({ "broker": retries.queue.broker(), "plan": stranded_json(retries) }))
        }
    }
}
