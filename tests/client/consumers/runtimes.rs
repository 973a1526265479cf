//! A consumer's runtime shuts down: at program exit, or while other tests still use a shared client.

use std::{fmt::Debug, future::pending, io, mem, sync::Arc, thread, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, Message, MessageFilter, QueuePosition, StartPosition};
use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::{Request, Signer, Signing, test_support::LogSink};
use tokio::{
    runtime::{Builder, Runtime},
    sync::Notify,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tracing::{Dispatch, Level, dispatcher};

use crate::support::{
    group_network::{Cluster, GROUP, logged},
    network::HEARTBEAT,
    values::{HOUR, MINUTE},
};

/// A runtime whose threads log to the caller's subscriber.
fn runtime() -> Runtime {
    let log = dispatcher::get_default(Dispatch::clone);
    let mut builder = Builder::new_multi_thread();
    builder.on_thread_start(move || mem::forget(dispatcher::set_default(&log)));
    builder.worker_threads(2).enable_all().build().expect("a runtime")
}

fn client(broker: &EmbeddedBroker) -> Client {
    Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings")
}

async fn send(client: &Client, count: usize) {
    let producer = client.producer("shop").timeout(MINUTE).build().expect("valid settings");
    for _ in 0..count {
        producer.send(Message::new("orders", "two apples")).await.expect("a running broker");
    }
}

/// One consumer of each kind, each in its own group. Offsets are committed only at shutdown.
fn consumers(client: &Client, name: impl Debug) -> [AnyConsumer; 3] {
    let member = client.group_consumer(format!("member-{name:?}")).subscribe("orders", MessageFilter::All);
    let pull = client.pull_consumer(format!("pull-{name:?}"), "orders");
    let pop = client.pop_consumer(format!("pop-{name:?}"), "orders").invisible_time(Duration::from_secs(10));
    [
        member.start(QueuePosition::Earliest).commit_interval(HOUR).build().map(AnyConsumer::Group),
        pull.start(QueuePosition::Earliest).commit_interval(HOUR).build().map(AnyConsumer::Pull),
        pop.start(StartPosition::Earliest).build().map(AnyConsumer::Pop),
    ]
    .map(|built| built.expect("valid settings"))
}

#[test]
#[ignore = "long: tests/run has it"]
fn a_job_that_ends_without_a_shutdown_gets_one_warning_if_its_acks_are_lost() {
    let servers = runtime();
    let broker = servers.block_on(EmbeddedBroker::builder().topic("orders", 2).start()).unwrap();
    servers.block_on(send(&client(&broker), 10));
    // The last commit races with the end of the runtime.
    for round in 0..60 {
        let (log, shuts_down) = (LogSink::install(), round < 2);
        runtime().block_on(async {
            let consumer = consumers(&client(&broker), round)[round % 2].clone();
            for _ in 0..10 {
                consumer.receive_and_ack().await.unwrap();
            }
            if shuts_down {
                consumer.shutdown(MINUTE).await;
            }
        });
        let warnings = Vec::from_iter(log.lines().into_iter().filter(|line| line.level <= Level::WARN));
        let committed: i64 = servers.block_on(async {
            let (offsets, group) =
                (client(&broker).offsets(), format!("{}-{round}", ["member", "pull"][round % 2]));
            let stored = offsets.committed(&group, offsets.queues("orders").await.unwrap()).await;
            stored.into_complete().unwrap().into_iter().filter_map(|(_, offset)| offset).sum()
        });
        let expected = usize::from(committed < 10)..=usize::from(!shuts_down);
        assert!(expected.contains(&warnings.len()), "round {round}: {warnings:?}");
        assert!(warnings.iter().all(|line| line.message.contains("`shutdown`")), "{warnings:?}");
    }
}

/// Keeps the task of a heartbeat running until its runtime is shutting down, and then fails the request.
#[derive(Debug, Default)]
struct OutlastsRuntime {
    has_begun: Notify,
}

impl Signer for OutlastsRuntime {
    fn max_header_bytes(&self) -> usize {
        0
    }

    fn sign<'a>(&'a self, request: &'a Request<'a>) -> Signing<'a> {
        if request.code.0 != HEARTBEAT {
            return Signing::Ready(Ok(Vec::new()));
        }
        self.has_begun.notify_one();
        // A runtime that is shutting down cancels new tasks at once.
        while !tokio::spawn(pending::<()>()).is_finished() {
            thread::sleep(Duration::from_millis(1));
        }
        Signing::Ready(Err(Arc::new(io::Error::other("the runtime has ended"))))
    }
}

#[test]
fn a_heartbeat_that_fails_as_its_runtime_ends_gets_no_warning() {
    let servers = runtime();
    let broker = servers.block_on(EmbeddedBroker::builder().topic("orders", 1).start()).unwrap();
    let (log, signer) = (LogSink::install(), Arc::new(OutlastsRuntime::default()));
    let _consumer = runtime().block_on(async {
        let client = Client::builder().namesrv(broker.namesrv().as_str()).signer(signer.clone());
        let consumer = client.build().unwrap().pull_consumer(GROUP, "orders").build().unwrap();
        tokio::select! {
            received = consumer.receive() => panic!("{received:?}"),
            () = signer.has_begun.notified() => consumer,
        }
    });
    assert!(!logged(&log, "the runtime has ended"));
}

#[test]
fn acks_in_the_background_that_end_with_their_runtime_get_one_warning() {
    let log = LogSink::install();
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(async {
        let client = Cluster::with(1, 10).distant_host().client().build().unwrap();
        let consumer = client.pop_consumer(GROUP, "orders").build().unwrap();
        for _ in 0..10 {
            consumer.receive().await.unwrap().ack_in_background();
        }
    });
    assert_eq!(log.lines().iter().filter(|line| line.level <= Level::WARN).count(), 1);
    assert!(logged(&log, "`shutdown`"));
}

#[test]
#[ignore = "long: tests/run has it"]
fn a_consumer_goes_on_without_duplicates_when_the_runtime_of_its_client_ends() {
    for kind in 0..3 {
        let (first, second) = (runtime(), runtime());
        let broker = second.block_on(EmbeddedBroker::builder().topic("orders", 1).start()).unwrap();
        let shared = first.block_on(async { client(&broker) });
        second.block_on(async {
            let consumer = consumers(&shared, kind)[kind].clone();
            send(&shared, 1).await;
            let before = consumer.receive_and_ack().await.unwrap();
            let end_and_send = async {
                sleep(Duration::from_millis(50)).await;
                spawn_blocking(|| drop(first)).await.unwrap();
                send(&shared, 1).await;
            };
            let (after, ()) = tokio::join!(timeout(MINUTE, consumer.receive_and_ack()), end_and_send);
            assert_ne!(after.unwrap().unwrap().message_id(), before.message_id(), "{consumer:?}");
        });
    }
}

#[test]
fn a_shutdown_commits_after_the_runtime_of_the_client_has_ended() {
    let (first, second) = (runtime(), runtime());
    let broker = second.block_on(EmbeddedBroker::builder().topic("orders", 1).start()).unwrap();
    let shared = first.block_on(async { client(&broker) });
    second.block_on(async {
        send(&shared, 1).await;
        let [member, pull, _] = consumers(&shared, 0);
        member.receive_and_ack().await.unwrap();
        pull.receive_and_ack().await.unwrap();
        spawn_blocking(|| drop(first)).await.unwrap();
        shared.shutdown(MINUTE).await;
        let offsets = client(&broker).offsets();
        for group in ["member-0", "pull-0"] {
            let stored = offsets.committed(group, offsets.queues("orders").await.unwrap()).await;
            assert_eq!(stored.into_complete().unwrap()[0].1, Some(1), "{group}");
        }
    });
}
