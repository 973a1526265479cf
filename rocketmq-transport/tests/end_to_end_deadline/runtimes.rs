//! One transport in several runtimes: tasks that end with a runtime, tasks that are started again in another,
//! and time limits that hold in each.
//!
//! Each runtime runs only during its `block_on`.

use std::{io, time::Duration};

use rocketmq_transport::{
    Certainty, Stage, Transport, TransportErrorKind,
    test_support::{Dialing, Network, settle},
};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    time::Instant,
};

use crate::support::*;

/// A runtime with a clock of its own, which advances only when all tasks wait.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

/// The number of tasks in the current runtime.
fn alive_tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}

#[test]
fn a_keeper_is_started_again_after_its_runtime_has_shut_down() {
    let (client, mut network) = setup(LARGE_PIPE);
    let first = runtime();
    first.block_on(connected(&client, &mut network));
    drop(first);

    runtime().block_on(async {
        let mut peer = connected(&client, &mut network).await;
        for _ in 0..20 {
            let call = client.call(within(60 * SECOND));
            peer.expect().await;
            call.dropped().await;
        }
        assert_only_tombstones(&client, 20);
        elapse(30 * SECOND).await;
        exchange(&client, &mut peer).await;
        elapse(31 * SECOND).await;
        assert_idle(&client);

        let begun = Instant::now();
        let closing = tokio::spawn({
            let transport = client.transport.clone();
            async move { transport.close(60 * SECOND).await }
        });
        peer.expect_end().await;
        drop(peer);
        closing.await.unwrap();
        assert_eq!((begun.elapsed(), network.dials(), alive_tasks()), (Duration::ZERO, 2, 0));
    });
}

#[test]
fn a_close_keeps_its_time_limit_while_the_runtime_of_the_connection_is_not_driven() {
    let (client, mut network) = setup(LARGE_PIPE);
    let still = runtime();
    let mut peer = still.block_on(connected(&client, &mut network));
    runtime().block_on(async {
        let calls = [client.call(within(60 * SECOND)), client.call(within(60 * SECOND))];
        settle().await;
        let begun = Instant::now();
        let closed = client.transport.close(ms(100)).await;
        assert!(begun.elapsed() <= ms(200), "{:?}", begun.elapsed());
        assert_eq!((closed.finished, closed.failed, closed.abandoned), (0, 0, 2));
        for call in calls {
            let error = call.fails().await;
            assert_ended(&error, Stage::BeforeWrite, Certainty::NotSent);
            assert!(matches!(error.kind(), TransportErrorKind::Closed), "{error}");
        }
        assert_idle(&client);
    });
    still.block_on(async {
        assert!(peer.rest().await.frames.is_empty(), "what was not sent stays so");
        assert_eq!(alive_tasks(), 0);
    });
}

#[test]
fn a_dial_in_a_runtime_that_is_not_driven_fails_callers_after_connect_timeout_and_is_then_replaced() {
    let (client, mut network) = setup(LARGE_PIPE);
    network.set_dialing(Dialing::Hold);
    let still = runtime();
    let mut first = client.begin(within(60 * SECOND));
    still.block_on(async {
        poll_pending(&mut first).await;
        settle().await;
    });
    runtime().block_on(async {
        let calls: Vec<_> = (0..3).map(|_| client.call(within(60 * SECOND))).collect();
        for call in calls {
            let error = call.fails().await;
            assert_ended(&error, Stage::Connect, Certainty::NotSent);
            let TransportErrorKind::ConnectFailed(cause) = error.kind() else { panic!("{error}") };
            assert_eq!(cause.kind(), io::ErrorKind::TimedOut);
            assert!(error.elapsed() <= 3 * SECOND, "{error}");
        }
        network.set_dialing(Dialing::Connect);
        elapse(SECOND).await;
        connected(&client, &mut network).await;
        assert_eq!(network.dials(), 2);
    });
}

#[test]
fn a_connection_in_a_runtime_that_is_no_longer_driven_is_replaced() {
    let (client, mut network) = setup(LARGE_PIPE);
    let still = runtime();
    let mut left = still.block_on(connected(&client, &mut network));
    runtime().block_on(async {
        for _ in 0..2 {
            assert_ended(&client.call(within(SECOND)).fails().await, Stage::BeforeWrite, Certainty::NotSent);
        }
        let mut peer = connected(&client, &mut network).await;
        elapse(SECOND).await;
        exchange(&client, &mut peer).await;
        assert_idle(&client);
    });
    // When the runtime is driven again, the remaining tasks end.
    still.block_on(async { assert!(left.rest().await.frames.is_empty()) });
}

#[test]
fn the_shutdown_of_one_callers_runtime_does_not_end_requests_from_another_runtime() {
    let real = |builder: &mut Builder| builder.enable_time().build().unwrap();
    let home = real(Builder::new_multi_thread().worker_threads(1));
    for given in [true, false] {
        let mut network = Network::new(LARGE_PIPE);
        let settings = config(|config| config.connect_timeout = 60 * SECOND);
        let builder = Transport::builder(settings).connector(network.connector());
        let transport = if given {
            builder.runtime(home.handle().clone()).build()
        } else {
            let _inside = home.enter();
            builder.build()
        };
        let client = Client::real(transport.unwrap());
        let [first, second] = [0; 2].map(|_| real(&mut Builder::new_current_thread()));
        let mut peer = first.block_on(connected_within(60 * SECOND, &client, &mut network));
        let (call, request) = second.block_on(async {
            let call = client.call(within(60 * SECOND));
            (call, peer.expect().await)
        });
        drop(first);
        second.block_on(async {
            peer.respond(&request).await;
            call.succeeds().await;
        });
        assert_eq!(network.dials(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn no_task_remains_or_starts_after_a_close() {
    let (client, mut network) = setup(LARGE_PIPE);
    // A connection with its tasks, a keeper for each peer, and the task that logs suppressed lines.
    let _peer = connected(&client, &mut network).await;
    let mut waiting = client.begin(within(60 * SECOND));
    poll_pending(&mut waiting).await;
    for _ in 0..10 {
        client.begin(within(ms(0))).await.unwrap_err();
    }
    network.set_dialing(Dialing::Refuse(io::ErrorKind::ConnectionRefused));
    client.begin(within(SECOND).to("refusing.example:1".parse().unwrap())).await.unwrap_err();
    network.set_dialing(Dialing::Hold);
    let mut dialing = client.begin(within(60 * SECOND).to(other_broker()));
    poll_pending(&mut dialing).await;
    settle().await;
    // Writer, reader and driver, one dial, and three keepers.
    assert_eq!(alive_tasks(), 3 + 1 + 3);

    client.transport.close(ms(100)).await;
    assert_eq!(alive_tasks(), 0);
    for _ in 0..10 {
        client.begin(within(SECOND)).await.unwrap_err();
        client.begin(within(SECOND).to("new.example:1".parse().unwrap())).await.unwrap_err();
    }
    assert_eq!(alive_tasks(), 0);
}
