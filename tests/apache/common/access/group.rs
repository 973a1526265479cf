//! A group member at brokers that check permissions, and do not create groups by themselves.

use std::time::Duration;

use rocketmq_client::{
    Client, Message, MessageFilter, QueuePosition, ResetCheckOptions, ResetPoint, ResetStatus, SendOptions,
};
use rocketmq_transport::test_support::LogSink;
use tokio::time::{sleep, timeout};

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

/// The `member` may not read as `TOOLS_CONSUMER`, so it resumes at the message that is nearest to the time.
pub(super) async fn assert_reset_by_time_is_followed(root: &Client, member: &Client) {
    let producer = root.producer("shop").timeout(BUDGET).build().expect("the settings are valid");
    let member = member.group_consumer("timed").subscribe("open", MessageFilter::tags(["timed"]));
    let member = member.start(QueuePosition::Earliest).build().expect("the settings are valid");
    let (mut options, mut times) = (SendOptions::default(), Vec::new());
    for _ in 0..2 {
        let sent = producer.send_with(Message::new("open", "body").with_tag("timed"), options.clone()).await;
        options.queue = Some(sent.expect("a running broker").queue().clone());
        let delivery = next(&member).await;
        times.push(delivery.stored_at());
        delivery.ack();
        sleep(Duration::from_millis(50)).await;
    }
    let consume = async {
        while let Ok(delivery) = member.receive().await {
            delivery.ack();
        }
    };
    let (admin, mut options) = (root.admin().timeout(BUDGET), ResetCheckOptions::default());
    options.wait = BUDGET;
    let to = ResetPoint::Time(times[0] + Duration::from_millis(2));
    let outcomes = tokio::select! {
        () = consume => panic!("the member has failed"),
        outcomes = admin.reset_and_check("timed", "open", to, &options) => outcomes.expect("a name server"),
    };
    for outcome in outcomes {
        let members = outcome.result.expect("a running broker").members;
        assert!(members.iter().all(|it| matches!(it.status, ResetStatus::Followed)), "{members:?}");
    }
    member.shutdown(BUDGET).await;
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
