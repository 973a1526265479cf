//! Request faults.

use tokio::time::Instant;

use super::*;

#[tokio::test]
async fn a_request_has_the_first_fault_that_applies() {
    let script = FaultScript::new([
        Fault::on(Code(310), busy()).skip(1).times(2),
        Fault::on(Code(310), RequestFault::Never).times(1),
    ]);
    let mut server = FaultyServer::new(&script);
    // The first fault skips the first request, which so has the second.
    server.client.send_request(310, Opaque(1)).await;
    assert_eq!(server.call(34, 2).await, (2, 0), "another operation");
    assert_eq!(server.call(310, 3).await, (3, 2));
    assert_eq!(server.call(310, 4).await, (4, 2));
    assert_eq!(server.call(310, 5).await, (5, 0));
    assert_eq!((script.struck(), server.handler.handled()), (3, 3));
}

#[tokio::test]
async fn new_faults_count_from_zero_and_apply_to_open_connections() {
    let script = FaultScript::new([Fault::on_any(busy()).times(1)]);
    let mut server = FaultyServer::new(&script);
    assert_eq!((server.call(1, 1).await, server.call(1, 2).await), ((1, 2), (2, 0)));
    script.set([Fault::on_any(busy()).times(1)]);
    assert_eq!((server.call(1, 3).await, server.call(1, 4).await), ((3, 2), (4, 0)));
    script.set([]);
    assert_eq!(server.call(1, 5).await, (5, 0));
    assert_eq!(script.struck(), 2);
}

#[tokio::test]
async fn a_scripted_response_has_its_remark_and_does_not_call_the_handler() {
    let mut server = FaultyServer::new(&FaultScript::new([Fault::on_any(busy())]));
    server.client.send_request(310, Opaque(7)).await;
    let response = server.client.expect().await;
    assert_eq!((response.code(), response.remark().as_deref()), (Code(2), Some("busy")));
    assert_eq!(server.handler.handled(), 0);
}

#[tokio::test]
async fn requests_with_never_are_handled_and_those_with_ignore_are_not() {
    let script = FaultScript::new([
        Fault::on_any(RequestFault::Never).times(1),
        Fault::on_any(RequestFault::Ignore).times(1),
    ]);
    let mut server = FaultyServer::new(&script);
    server.client.send_request(1, Opaque(1)).await;
    server.client.send_request(1, Opaque(2)).await;
    assert_eq!(server.call(1, 3).await, (3, 0));
    server.client.expect_nothing().await;
    assert_eq!(server.handler.handled(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_delay_applies_only_to_its_own_response() {
    let delay = RequestFault::Delay(Duration::from_secs(3));
    let mut server = FaultyServer::new(&FaultScript::new([Fault::on_any(delay).times(1)]));
    let start = Instant::now();
    server.client.send_request(1, Opaque(1)).await;
    assert_eq!(server.call(1, 2).await, (2, 0));
    assert_eq!((start.elapsed(), server.handler.handled()), (Duration::ZERO, 2));
    assert_eq!(server.next_response().await, (1, 0));
    assert_eq!(start.elapsed(), Duration::from_secs(3));
}

#[tokio::test]
async fn a_response_can_be_sent_twice_or_with_a_wrong_opaque() {
    let script = FaultScript::new([
        Fault::on_any(RequestFault::Twice).times(1),
        Fault::on_any(RequestFault::Opaque(WrongOpaque::Unknown)).times(1),
        Fault::on_any(RequestFault::Opaque(WrongOpaque::Foreign)).times(2),
    ]);
    let mut server = FaultyServer::new(&script);
    assert_eq!((server.call(1, 7).await, server.next_response().await), ((7, 0), (7, 0)));
    assert_eq!(server.call(1, 8).await, (!8, 0));
    assert_eq!(server.call(1, 9).await, (!9, 0), "there is no other connection yet");
    let mut other = FaultyServer::with_client_port(&script, 2);
    assert_eq!(other.call(1, 100).await, (9, 0));
    assert_eq!(server.call(1, 10).await, (10, 0), "the faults are used up");
}

#[tokio::test]
async fn garbage_replaces_a_response_and_the_connection_continues() {
    let garbage = RequestFault::Garbage { bytes: 12 };
    let mut server = FaultyServer::new(&FaultScript::new([Fault::on_any(garbage).times(1)]));
    server.client.send_request(1, Opaque(1)).await;
    assert_eq!(server.client.read_bytes(12).await, [0xff; 12][..]);
    assert_eq!(server.call(1, 2).await, (2, 0));
}
