//! The other members of the copy's group. They would miss what is copied, or wait for the copy.

use std::{process, time::Duration};

use rocketmq_client::{PullConsumer, cli_bridge::other_members};
use rocketmq_transport::Excerpt;
use tokio::time::{Instant, sleep};

use super::cluster::Cluster;
use crate::{connect, error::CommandError, output::stderr};

/// The instance name by which other runs recognise the client id of a copy. It starts with the `given` one.
pub(super) fn instance_name(given: Option<&str>) -> String {
    format!("{:.100}{MARK}", given.map_or_else(|| process::id().to_string(), str::to_owned))
}

/// The members of `group` at the brokers of the cluster's topics, other than this process.
pub(super) async fn list(cluster: &Cluster<'_>, group: &str) -> Vec<String> {
    other_members(cluster.client, group, &cluster.topics, cluster.timeout).await
}

/// Fails if `group` has another member. Waits for a while if that is a copy, since brokers still list one
/// that was killed or whose host has crashed.
pub(super) async fn until_alone(from: &Cluster<'_>, group: &str) -> Result<(), CommandError> {
    let mut since = None;
    loop {
        let members = list(from, group).await;
        if let Some(service) = members.iter().find(|id| !is_copy(id)) {
            return Err(running(service));
        }
        let Some(copy) = members.first() else { return Ok(()) };
        let since = since.get_or_insert_with(|| {
            stderr::print(&format!(
                "warning: waiting up to {} s for the brokers to drop another copy of the group, {}; stop it if \
                 it still runs",
                MAX_WAIT.as_secs(),
                Excerpt::name(copy)
            ));
            Instant::now()
        });
        if since.elapsed() >= MAX_WAIT {
            return Err(running(copy));
        }
        sleep(WAIT_INTERVAL).await;
    }
}

/// Returns once `group` has another member, such as a service that someone has started again.
pub(super) async fn until_one_joins(from: &Cluster<'_>, group: &str) -> CommandError {
    loop {
        sleep(WATCH_INTERVAL).await;
        if let Some(member) = list(from, group).await.first() {
            return running(member);
        }
    }
}

/// Keeps this process in `group` until the result is dropped, so that another copy also waits while the
/// groups are moved. The consumer is never started, and so reads nothing.
pub(super) fn stay_listed(from: &Cluster<'_>, group: &str) -> Result<PullConsumer, CommandError> {
    from.client.pull_consumer(group, &*from.topics[0]).read_only().build().map_err(connect::invalid)
}

/// A client id starts with `ADDRESS@INSTANCE#`.
fn is_copy(id: &str) -> bool {
    id.split_once('#').is_some_and(|(start, _)| start.ends_with(MARK))
}

fn running(member: &str) -> CommandError {
    CommandError::failed(format_args!(
        "the group has a running member, {}, which would miss what is copied; stop it, or choose another group",
        Excerpt::name(member)
    ))
}

/// The end of a copy's instance name. It must not change, so that versions recognise each other.
const MARK: &str = ".rmq-copy";
/// Brokers drop a silent member after 120 s, and look for such members every 10 s.
const MAX_WAIT: Duration = Duration::from_secs(150);
const WAIT_INTERVAL: Duration = Duration::from_secs(1);
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
