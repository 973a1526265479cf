//! Servers that are going away: the refused request is sent once more on a new connection.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use rocketmq_transport::{
    Certainty, Code, Command, Completed, Response, Stage, TransportError, TransportErrorKind,
    test_support::{Dialing, Network, Readiness, ScriptedPeer, ScriptedSigner, settle},
};
use tokio::task::JoinHandle;

use crate::support::*;

/// Makes a call that is sent once more if the peer is going away.
fn call(client: &Client, test: TestRequest) -> JoinHandle<Result<Completed, TransportError>> {
    let transport = client.transport.clone();
    tokio::spawn(async move {
        let request =
            rocketmq_transport::Request { code: Code(test.code), header: &test, body: test.body.clone() };
        transport.call_with_resend(&test.peer, request, test.options).await
    })
}

async fn refuse(peer: &mut ScriptedPeer, request: &Command) {
    let remark = Some("please go away".into());
    let response = Response { code: Code::GO_AWAY, remark, header: Box::new(()), body: Bytes::new() };
    peer.respond_with(request, response).await;
}

fn fields(request: &Command) -> Vec<(String, String)> {
    let fields = request.fields().map(|(name, value)| (name.into_owned(), value.into_owned()));
    fields.filter(|(name, _)| name != "Signature").collect()
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_connection_that_was_left_is_reported_when_it_has_drained() {
    let (client, mut network) = setup_with(config(|_| {}), LARGE_PIPE);
    let mut peer = connected(&client, &mut network).await;
    let name = peer.name().clone();
    let generation = client.transport.generation(&name).unwrap();
    let pending = client.call(within(9 * SECOND).code(1));
    let request = peer.expect_code(1).await;
    client.transport.leave(&name, generation);
    let ended = || client.transport.connection_ended(&name, generation);
    tokio::time::timeout(SECOND, ended()).await.unwrap_err();
    peer.respond(&request).await;
    pending.succeeds().await;
    tokio::time::timeout(2 * SECOND, ended()).await.unwrap();
    tokio::time::timeout(Duration::ZERO, ended()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_request_refused_by_a_server_that_goes_away_is_sent_once_more_on_a_new_connection() {
    let signer = Arc::new(ScriptedSigner::new(Readiness::Ready));
    let (client, mut network) = setup_signed(signer, config(|config| config.first_opaque = 7));
    let mut old = connected(&client, &mut network).await;
    let others = [client.call(within(SECOND).code(1)), client.call(within(SECOND).code(2))];
    let pending = [old.expect_code(1).await, old.expect_code(2).await];
    let moved = call(&client, within(ms(300)).field("one two").body("a body"));
    let first = old.expect().await;
    assert!(first.version() > 475, "servers send the status to new clients only");
    refuse(&mut old, &first).await;

    let mut new = network.accept().await;
    let second = new.expect().await;
    assert_eq!((fields(&second), second.body()), (fields(&first), first.body()));
    assert_ne!(second.opaque(), first.opaque());
    new.respond(&second).await;
    let completed = moved.await.unwrap().unwrap();
    assert_eq!((completed.response.code(), completed.clock.elapsed()), (Code::SUCCESS, Duration::ZERO));

    // The others are finished on the old connection, which then ends.
    elapse(ms(80)).await;
    for (call, request) in others.into_iter().zip(&pending) {
        old.respond(request).await;
        call.succeeds().await;
    }
    old.expect_end().await;
    exchange(&client, &mut new).await;
    assert_eq!(network.dials(), 2);
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn a_second_refusal_is_returned() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut old = connected(&client, &mut network).await;
    let moved = call(&client, within(SECOND));
    let first = old.expect().await;
    refuse(&mut old, &first).await;
    let mut new = network.accept().await;
    let second = new.expect().await;
    refuse(&mut new, &second).await;
    assert_eq!(moved.await.unwrap().unwrap().response.code(), Code::GO_AWAY);
    assert_eq!(network.dials(), 2);
    assert_idle(&client);
}

#[tokio::test(start_paused = true)]
async fn the_second_request_has_the_deadline_of_the_first() {
    let (client, mut network) = setup(LARGE_PIPE);
    let mut old = connected(&client, &mut network).await;
    let moved = call(&client, within(ms(300)));
    let request = old.expect().await;
    elapse(ms(100)).await;
    network.set_dialing(Dialing::Hold);
    refuse(&mut old, &request).await;
    let error = moved.await.unwrap().unwrap_err();
    assert_ended(&error, Stage::Connect, Certainty::NotSent);
    assert_eq!(error.elapsed(), ms(300));
    assert_eq!(error.stage_clock().spent(Stage::AwaitingResponse), Some(ms(100)));
}

/// Calls until a dial is refused because of the back-off, and returns the number of new connections.
async fn refuse_all(client: &Client, network: &mut Network, mut peer: ScriptedPeer) -> usize {
    let dials = network.dials();
    loop {
        let moved = call(client, within(SECOND));
        settle().await;
        if moved.is_finished() {
            let error = moved.await.unwrap().unwrap_err();
            let TransportErrorKind::BackingOff { source, .. } = error.kind() else { panic!("{error}") };
            assert_eq!(source.kind(), io::ErrorKind::ConnectionRefused, "{error}");
            return network.dials() - dials;
        }
        if let Some(new) = network.try_accept() {
            peer = new;
        }
        let request = peer.expect().await;
        refuse(&mut peer, &request).await;
        settle().await;
        if let Some(mut new) = network.try_accept() {
            let request = new.expect().await;
            refuse(&mut new, &request).await;
            peer = new;
        }
        let _ = moved.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_going_away_for_long_is_dialled_with_a_backoff() {
    let (client, mut network) = setup(LARGE_PIPE);
    let peer = connected(&client, &mut network).await;
    assert_eq!(refuse_all(&client, &mut network, peer).await, 1);
    // The next restart, much later, begins without a pause.
    elapse(SECOND).await;
    let peer = connected(&client, &mut network).await;
    elapse(60 * SECOND).await;
    assert_eq!(refuse_all(&client, &mut network, peer).await, 1);
}
