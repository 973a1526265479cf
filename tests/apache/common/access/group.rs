//! A group member at brokers that check permissions, and do not create groups by themselves.

use std::time::Duration;

use rocketmq_client::{Client, Message, MessageFilter};
use rocketmq_transport::test_support::LogSink;
use tokio::time::timeout;

use crate::{
    group::settings::next,
    pop::basics::{PATIENCE, send},
    support::setup::BUDGET,
};

/// Receives, retries and commits a message of the topic `open`. Returns the errors of refused locks. The
/// client must run on this thread.
pub(super) async fn refused_locks(client: Client, group: &'static str) -> Vec<String> {
    let log = LogSink::install();
    let member = client.group_consumer(group).subscribe("open", MessageFilter::tags([group]));
    let member = member.build().expect("the settings are valid");
    member.start().await.unwrap_or_else(|error| panic!("{error}"));
    let sent = send(&client, [Message::new("open", "body").with_tag(group)]).await;
    next(&member).await.retry_after(Duration::from_secs(1)).await.unwrap_or_else(|error| panic!("{error}"));
    let again = next(&member).await;
    assert!(again.attempt() == 2 && sent.contains(again.message_id()), "{again:?}");
    again.ack();
    let report = member.shutdown(BUDGET).await;
    assert!(report.left && report.committed > 0 && report.uncommitted == 0, "{report:?}");
    let refusals = log.lines().into_iter().filter(|line| line.fields.contains_key("lock_group"));
    refusals.map(|line| line.fields["error"].clone()).filter(|error| error.contains("permission")).collect()
}

/// The text of the permanent error of a member that receives nothing.
pub(super) async fn refusal(client: Client, group: &str) -> String {
    let member = client.group_consumer(group).subscribe("open", MessageFilter::All);
    let member = member.build().expect("the settings are valid");
    let error = timeout(PATIENCE, member.receive()).await.expect("an error in time").expect_err(group);
    assert!(error.is_permanent(), "{error}");
    error.to_string()
}

/// Runs `future` in a runtime with one thread.
pub(super) fn on_one_thread<T>(future: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    tokio::task::block_in_place(|| runtime.enable_all().build().expect("a runtime").block_on(future))
}
