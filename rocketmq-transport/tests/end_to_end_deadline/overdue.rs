//! A caller that acts on a slow request without giving it up.

use bytes::Bytes;
use rocketmq_transport::{
    Certainty, Code, PendingResponse, Request, Stage, TransportErrorKind, test_support::settle,
};
use tokio::time::{Instant, sleep};

use crate::support::*;

/// Submits a request that is overdue after 100 ms, and expires after a second.
async fn submit(client: &Client) -> PendingResponse<'_> {
    let mut options = within(SECOND).options;
    options.overdue_at = Some(Instant::now() + ms(100));
    let request = Request { code: Code(SEND), header: &(), body: Bytes::new() };
    client.transport.submit(&broker(), request, options).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_overdue_request_continues_until_its_response_or_its_deadline() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    let mut answered = submit(&client).await;
    let unanswered = submit(&client).await;
    assert!(answered.until_overdue().await.is_none());
    assert_eq!(answered.stage_clock().spent(Stage::AwaitingResponse), Some(ms(100)));

    // It has started, so this has no effect.
    answered.withdraw();
    sleep(ms(800)).await;
    let request = peer.expect().await;
    peer.respond(&request).await;
    assert_eq!(answered.await.unwrap().clock.elapsed(), ms(900));
    assert_eq!(unanswered.await.unwrap_err().elapsed(), SECOND);
    assert_eq!(client.usage().late, 0);
}

#[tokio::test(start_paused = true)]
async fn an_overdue_request_keeps_its_place_in_the_queue_until_it_is_withdrawn() {
    let (client, mut network) = setup(64);
    let mut peer = connected(&client, &mut network).await;
    let blocking = client.call(within(5 * SECOND).body(vec![7; 1 << 20]));
    settle().await;
    let mut queued = submit(&client).await;
    assert!(queued.until_overdue().await.is_none());
    assert_eq!((queued.stage_clock().stage(), client.usage().queued), (Some(Stage::BeforeWrite), 1));

    queued.withdraw();
    let error = queued.await.unwrap_err();
    assert!(matches!(error.kind(), TransportErrorKind::NotStarted), "{error}");
    assert_eq!(error.certainty(), Certainty::NotSent);
    let request = peer.expect().await;
    peer.respond(&request).await;
    blocking.succeeds().await;
    peer.expect_nothing().await;
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_ended_early_still_has_its_late_response() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    let expired = submit(&client).await;
    let abandoned = submit(&client).await;
    let requests = [peer.expect().await, peer.expect().await];
    expired.expire();
    let error = expired.await.unwrap_err();
    assert_eq!((error.code_id(), error.certainty()), ("RMQ-T01", Certainty::Unknown));
    for (request, late) in requests.iter().zip([error.late_answer().unwrap(), &abandoned.abandon()]) {
        peer.respond(request).await;
        assert_eq!(late.wait().await.unwrap().opaque(), request.opaque());
    }
    assert_idle(&client);
}
