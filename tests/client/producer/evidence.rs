//! The details of a timeout: whether the broker sent anything, and whether the client stalled.

use rocketmq_client::SendError;
use tokio::time::{advance, sleep};

use crate::support::network::{MS, Network, ONE_BROKER, Reply, STORED, message};

/// A send with a timeout of 200 ms that gets no response. Another send at the same time gets `neighbour`.
async fn timed_out(neighbour: Reply) -> SendError {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.peer("a:1", move |_, number| [STORED, Reply::Silence, neighbour][number]);
    let producer = network.producer().timeout(200 * MS).attempts(1).build().expect("good settings");
    // The broker has responded and got its heartbeat before.
    producer.send(message()).await.expect("an answer at once");
    sleep(20 * MS).await;
    let (error, _) = tokio::join!(producer.send(message()), producer.send(message()));
    error.expect_err("a broker that is silent")
}

#[tokio::test(start_paused = true)]
async fn a_response_to_another_request_is_reported() {
    let error = timed_out(Reply::Stored(188 * MS, 0)).await;
    let expected = "a a:1 AwaitingResponse Unknown RMQ-T01 (deadline expired, heard 12 ms before) 200 ms";
    assert_eq!(error.attempts()[0].to_string(), expected);
    assert!(error.to_string().contains(expected), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_text_of_an_unknown_send_has_its_stages_and_the_id_of_its_message() {
    let error = timed_out(Reply::Silence).await;
    let (text, id) = (error.to_string(), error.message_id());
    assert!(text.contains("after 200 ms of 200 ms (AwaitingResponse 200 ms)"), "{text}");
    assert!(text.ends_with(&format!("; message id {id}")), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_broker_is_reported() {
    let error = timed_out(Reply::Silence).await;
    let expected = "a a:1 AwaitingResponse Unknown RMQ-T01 (deadline expired, silent since written) 200 ms";
    assert_eq!(error.attempts()[0].to_string(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_client_is_reported() {
    let sending = tokio::spawn(timed_out(Reply::Silence));
    sleep(21 * MS).await;
    advance(279 * MS).await;
    let error = sending.await.unwrap();
    let expected = "(deadline expired, silent since written, client stalled for 250 ms) 280 ms";
    assert!(error.attempts()[0].to_string().ends_with(expected), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_was_not_written_reports_nothing_about_the_broker() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.blackhole("a:1");
    let producer = network.producer().timeout(200 * MS).attempts(1).build().unwrap();
    let error = producer.send(message()).await.unwrap_err();
    assert!(error.attempts()[0].to_string().ends_with("RMQ-T01 (deadline expired) 200 ms"), "{error}");
}
