//! Handlers: how their failures are logged and counted, and how they stop when the client shuts down.

use std::{error::Error, fmt, future::ready, io, num::NonZeroUsize};

use rocketmq_client::ReceivedMessage;
use rocketmq_transport::test_support::{LogLine, LogSink};
use tokio::time::{Instant, sleep, timeout};
use tracing::Level;

use crate::support::{
    network::{ACK, CHANGE_TIME, MS, Network, ONE_BROKER, SEND, answer, message},
    records::Popped,
    scripted_pops::{Cluster, confirm, no_message, once, receive},
    values::SECOND,
};

#[derive(Debug, thiserror::Error)]
#[error("no invoice")]
struct NoInvoice(#[source] io::Error);

/// Shows its causes in the alternate form, as the errors of `anyhow` and `eyre` do.
struct Alternate;

impl fmt::Display for Alternate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if f.alternate() { "no invoice: disk\nfull" } else { "no invoice" })
    }
}

/// The warnings about `count` messages that fail with `error`.
async fn warnings<E: fmt::Display + Send + 'static>(count: i64, error: impl Fn() -> E) -> Vec<LogLine> {
    let (log, cluster) = (LogSink::install(), Cluster::new(once(Popped::singles(0, count))));
    let consumer = cluster.consumer();
    let run = consumer.run(NonZeroUsize::MIN, |_| ready(Err(error())));
    timeout(2 * SECOND, run).await.expect_err("it is not closed");
    log.lines().into_iter().filter(|line| line.level == Level::WARN).collect()
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_handler_is_a_warning_with_its_causes() {
    let error = || NoInvoice(io::Error::other("disk\nfull"));
    for lines in [
        warnings(1, || Box::<dyn Error + Send + Sync>::from(error())).await,
        warnings(1, || io::Error::other(error())).await,
        warnings(1, || Alternate).await,
    ] {
        let [LogLine { fields, .. }] = &lines[..] else { panic!("{lines:?}") };
        assert!(fields["error"].ends_with(r"no invoice: disk\nfull"), "{fields:?}");
        assert_eq!(
            ["topic", "group", "attempt", "message_id"].map(|name| &*fields[name]),
            ["orders", "billing", "1", "0A00000100002A9F0000000000001000"]
        );
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn the_panic_of_a_handler_is_a_warning() {
    let lines = warnings(1, || -> String { panic!("a worm") }).await;
    assert_eq!(lines[0].fields["error"], "the handler has panicked");
}

#[tokio::test(start_paused = true)]
async fn many_errors_share_a_line_that_counts_them() {
    let lines = warnings(100, || "a bad apple").await;
    let folded: Vec<_> = lines.iter().map(|line| line.fields.get("folded").map(String::as_str)).collect();
    assert_eq!(folded, [None, None, None, Some("97")]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_consumer_ends_within_a_second() {
    let cluster = Cluster::new(|request, _| no_message(request));
    let consumer = cluster.consumer();
    timeout(SECOND, consumer.receive()).await.expect_err("there is no message");
    let began = Instant::now();
    consumer.shutdown(20 * SECOND).await;
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_of_the_client_lets_handlers_send_and_ack_and_reports_the_others() {
    let cluster = Cluster::new(once(Popped::singles(1, 5)));
    let (consumer, producer) = (cluster.consumer(), cluster.client.producer("shop").build().unwrap());
    let run = consumer.run(NonZeroUsize::new(3).unwrap(), |received: ReceivedMessage| {
        let producer = producer.clone();
        async move {
            sleep(4 * SECOND * u32::try_from(received.queue_offset()).unwrap()).await;
            producer.send(message()).await.map(drop)
        }
    });
    let (run, report) = tokio::join!(run, async {
        sleep(SECOND).await;
        timeout(10_500 * MS, cluster.client.shutdown(10 * SECOND)).await.expect("an end at the bound")
    });
    let run = run.unwrap();
    assert_eq!((run.acked, run.failed, run.unconfirmed, run.stopped), (2, 0, 0, 1));
    assert_eq!((report.finished, report.unfinished), (2, 1));
    assert_eq!([SEND, ACK, CHANGE_TIME].map(|code| cluster.broker.count(code)), [2, 2, 3]);
    assert!(cluster.broker.seen(CHANGE_TIME).iter().all(|it| it.field("suspend").as_deref() == Some("true")));
}

#[tokio::test(start_paused = true)]
async fn the_messages_of_a_batch_count_as_acked_only_with_their_record() {
    for (bad, expected) in [(None, (3, 0, 0)), (Some(1), (2, 1, 0))] {
        let cluster = Cluster::new(once(Popped::batch(0, 3)));
        let consumer = cluster.consumer();
        let process =
            |it: ReceivedMessage| ready(if Some(it.queue_offset()) == bad { Err("bad") } else { Ok(()) });
        let (run, report) = tokio::join!(consumer.run(NonZeroUsize::MIN, process), async {
            sleep(SECOND).await;
            consumer.shutdown(SECOND).await.processed
        });
        assert_eq!((report.acked, report.failed, report.unconfirmed), expected);
        assert_eq!(run.unwrap(), report);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_failed_message_of_a_batch_is_a_dead_letter() {
    let cluster = Cluster::new(once(Popped::batch(0, 3)));
    let consumer = cluster.builder().max_attempts(1).build().unwrap();
    receive(&consumer).await.retry_after(SECOND).await.unwrap();
    receive(&consumer).await.ack().await.unwrap();
    let report = consumer.shutdown(2 * SECOND).await;
    assert_eq!((report.dead_letters, report.unreturned), (1, 0));
    let topics = cluster.broker.seen(SEND).into_iter().map(|copy| copy.field("b").unwrap().into_owned());
    assert_eq!(Vec::from_iter(topics), ["%RETRY%billing", "%RETRY%billing_orders"]);
    assert_eq!([ACK, CHANGE_TIME].map(|code| cluster.broker.count(code)), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_buffered_message_is_left_to_its_broker_if_a_request_about_it_could_be_late() {
    for is_received in [true, false] {
        let cluster = Cluster::new(once(Popped::singles(0, 3)));
        let consumer = cluster.consumer();
        receive(&consumer).await.ack().await.unwrap();
        sleep(56 * SECOND).await;
        let second = receive(&consumer).await;
        let left = second.invisible_for().unwrap();
        second.ack().await.unwrap();
        sleep(left - 20 * MS).await;
        if is_received {
            timeout(SECOND, consumer.receive()).await.expect_err("its ack would come after its end");
        }
        consumer.shutdown(SECOND).await;
        assert_eq!(cluster.broker.count(CHANGE_TIME), 0, "a late return makes a second copy");
    }
}

#[tokio::test(start_paused = true)]
async fn messages_of_a_batch_that_expire_in_the_buffer_are_copied() {
    let cluster = Cluster::new(once(Popped::batch(0, 3)));
    let consumer = cluster.consumer();
    receive(&consumer).await.ack().await.unwrap();
    sleep(61 * SECOND).await;
    timeout(SECOND, consumer.receive()).await.expect_err("both have expired");
    assert_eq!(cluster.broker.count(SEND), 2);
}

#[tokio::test(start_paused = true)]
async fn a_message_of_a_batch_whose_retry_is_rejected_becomes_a_dead_letter() {
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.peer("a:1", |request, number| match request.field("b").as_deref() {
        Some("%RETRY%billing_orders") => answer(26, "subscription group not exist"),
        _ => confirm(request, number, once(Popped::batch(0, 2))),
    });
    let consumer = network.client().pop_consumer("billing", "orders").build().unwrap();
    receive(&consumer).await.retry_after(SECOND).await.unwrap();
    receive(&consumer).await.ack().await.unwrap();
    assert_eq!(consumer.shutdown(SECOND).await.dead_letters, 1);
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn batch_records_get_one_warning_and_an_error_for_each_message_that_is_not_copied() {
    let log = LogSink::install();
    let network = Network::default();
    network.name_server(ONE_BROKER);
    network.peer("a:1", |request, number| match request.code().0 {
        SEND => answer(14, "the disk is full"),
        _ => confirm(request, number, once(Popped::batch(0, 3))),
    });
    let consumer = network.client().pop_consumer("billing", "orders").build().unwrap();
    receive(&consumer).await.ack().await.unwrap();
    drop([receive(&consumer).await, receive(&consumer).await]);
    sleep(200 * SECOND).await;
    assert_eq!(log.with_event("batch_topic_with_pop").len(), 1);
    let lost = log.with_event("batch_message_copy_failed");
    assert_eq!(Vec::from_iter(lost.iter().map(|line| line.level)), [Level::ERROR; 2]);
}
