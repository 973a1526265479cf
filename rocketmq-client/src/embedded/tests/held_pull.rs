//! Pulls that are held until a message arrives.

use tokio::io::AsyncWriteExt as _;

use super::*;

/// A pull of messages with the tag `wanted`, from offset 0 on, that can be held for `suspend_ms`.
fn held(suspend_ms: i64) -> PullRequest<'static> {
    PullRequest {
        group: "readers".into(),
        topic: "t".into(),
        queue_id: 3,
        queue_offset: 0,
        max_messages: 32,
        sys_flag: PullRequest::WITH_SUBSCRIPTION | PullRequest::SUSPEND,
        commit_offset: 0,
        suspend_ms,
        subscription: "wanted".into(),
        subscription_version: 0,
        expression_type: "TAG".into(),
        broker: "".into(),
    }
}

/// The status, whether there is a body, and the offset for the next pull.
fn outcome(response: &Command) -> (i32, bool, String) {
    let next = response.field("nextBeginOffset").unwrap_or_default().into_owned();
    (response.code().0, !response.body().is_empty(), next)
}

#[tokio::test]
async fn a_held_pull_returns_the_first_message_that_passes_its_filter() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    // In one write, so that the pull is held before the messages arrive.
    let requests: [(Code, &dyn Header); 3] = [
        (code::PULL_MESSAGE, &held(i64::MAX)),
        (code::SEND_MESSAGE_V2, &tagged("other")),
        (code::SEND_MESSAGE_V2, &tagged("wanted")),
    ];
    client.send_all(requests).await;
    let mut responses = Vec::new();
    for _ in 0..3 {
        let response = client.read().await;
        responses.push((response.opaque().0, outcome(&response)));
    }
    assert_eq!(responses.last(), Some(&(0, (0, true, "2".into()))), "{responses:?}");
}

#[tokio::test]
async fn a_held_pull_that_times_out_returns_the_offset_after_the_messages_it_skipped() {
    let (_broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    assert_eq!(outcome(&client.call(code::LITE_PULL_MESSAGE, &held(1), "").await), (19, false, "0".into()));
    let requests: [(Code, &dyn Header); 2] =
        [(code::PULL_MESSAGE, &held(1)), (code::SEND_MESSAGE_V2, &tagged("other"))];
    client.send_all(requests).await;
    let mut responses = [client.read().await, client.read().await];
    responses.sort_by_key(Command::opaque);
    assert_eq!(outcome(&responses[0]), (20, false, "1".into()));
}

#[tokio::test]
async fn held_pulls_delay_neither_other_requests_nor_the_close_of_the_broker() {
    let (broker, _, mut client) = one_broker(EmbeddedBroker::builder().topic("t", 4)).await;
    let end: OffsetRequest<'_> =
        OffsetRequest { topic: "t".into(), queue_id: 3, timestamp: None, boundary: None, broker: "".into() };
    let pull = held(i64::MAX);
    let pulls = (0..1_000).map(|_| (code::PULL_MESSAGE, &pull as &dyn Header));
    client.send_all(pulls.chain([(code::GET_MAX_OFFSET, &end as &dyn Header)])).await;
    assert_eq!(client.read().await.opaque(), Opaque(1_000));
    let closed = tokio::spawn(broker.close());
    for _ in 0..1_000 {
        assert_eq!(outcome(&client.read().await), (19, false, "0".into()));
    }
    closed.await.unwrap();
}

/// A client that shuts down waits for the broker to close its side, too.
#[tokio::test]
async fn a_held_pull_ends_when_its_client_closes_the_connection() {
    let (broker, ..) = one_broker(EmbeddedBroker::builder().topic("t", 4).replicas(1)).await;
    for master_or_replica in &broker.servers[..2] {
        let mut client = TestClient::connect(&master_or_replica.peer).await;
        client.send_all([(code::PULL_MESSAGE, &held(i64::MAX) as &dyn Header)]).await;
        client.stream.shutdown().await.unwrap();
        assert_eq!(outcome(&client.read().await), (19, false, "0".into()));
        assert_eq!(client.stream.read(&mut [0]).await.unwrap(), 0);
    }
}
