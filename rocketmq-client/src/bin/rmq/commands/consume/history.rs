//! Checks how the group was used before, ahead of any offset change by this run.

use std::time::Duration;

use rocketmq_client::{Client, MessageQueue, cli_bridge::fill_all};
use rocketmq_transport::Excerpt;
use tokio::time::timeout;

use super::args::ConsumeArgs;
use crate::{error::CommandError, input::time::OffsetPoint, output::stderr};

/// Refuses to default to POP for a group that pulls, and notes the topics for which `--from` has no effect.
///
/// An unreachable server does not stop the run here: the consumer will report it and keep retrying.
pub(super) async fn check(client: &Client, args: &ConsumeArgs) -> Result<(), CommandError> {
    let would_strand = async { !args.is_mode_explicit && is_known_to_pull(client, args).await };
    let (would_strand, _) = tokio::join!(would_strand, timeout(2 * TIMEOUT, note_used_topics(client, args)));
    if would_strand {
        return Err(CommandError::usage(with_commands(PULLS, &args.topics[0], args)));
    }
    Ok(())
}

async fn is_known_to_pull(client: &Client, args: &ConsumeArgs) -> bool {
    let admin = client.admin().timeout(TIMEOUT);
    // Only group consumers commit offsets in this topic. The offsets remain after the consumers stop, and
    // ordinary consumer permissions suffice to read them.
    let retry_topic = format!("%RETRY%{}", args.group);
    let (retry_offsets, described) =
        tokio::join!(committed(client, &args.group, &retry_topic), admin.describe_group(&args.group));
    // POP consumers own no queues.
    !retry_offsets.is_empty() || described.is_ok_and(|group| group.queues().any(|it| !it.owners.is_empty()))
}

async fn note_used_topics(client: &Client, args: &ConsumeArgs) {
    // A broadcasting member does not use the offsets at the brokers.
    if matches!(args.from, None | Some(OffsetPoint::Latest)) || args.broadcast.is_some() {
        return;
    }
    for topic in &args.topics {
        // Brokers before 5.0 also report 0 for a new group.
        if committed(client, &args.group, topic).await.iter().any(|offset| *offset > 0) {
            let advice = with_commands(CONTINUES, topic, args);
            stderr::print(&format!("note: the group has consumed {} before, {advice}", Excerpt::name(topic)));
        }
    }
}

/// The offsets of `group` in `topic` at the brokers that respond.
async fn committed(client: &Client, group: &str, topic: &str) -> Vec<i64> {
    // Unlike `Offsets`, `Admin` neither retries nor logs the lookup of a missing topic.
    let route = client.admin().timeout(TIMEOUT).route(topic).await.unwrap_or_default();
    let queues = route.iter().filter(|broker| broker.master.is_some()).flat_map(|broker| {
        (0..broker.read_queues.min(MAX_QUEUES)).map(|id| MessageQueue::new(topic, &*broker.name, id))
    });
    let offsets = client.offsets().timeout(TIMEOUT).committed(group, queues).await;
    offsets.iter().filter_map(|(_, offset)| *offset.ok()?).collect()
}

fn with_commands(text: &str, topic: &str, args: &ConsumeArgs) -> String {
    args.connect.add_to_commands(&fill_all(text, &[("TOPIC", Some(topic)), ("GROUP", Some(&args.group))]))
}

const PULLS: &str = "this group has been used by consumers that pull. They would miss any message that the \
                     default mode, POP, receives but does not ack. To look without consuming, use `rmq \
                     message read --topic TOPIC`. To consume, choose --mode group or --mode pull, or --mode \
                     pop if the group has switched to POP";
const CONTINUES: &str = "so it continues at its offsets and not at --from. \
    `rmq message read --topic TOPIC` prints earlier messages";
/// The timeout of each step, equal to the default of the other commands.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of queues checked per broker.
const MAX_QUEUES: u32 = 64;
