//! A member of a consumer group, which shuts down at SIGTERM.

use std::{io, num::NonZeroUsize, time::Duration};

use rocketmq_client::{Client, GroupConsumer, HandlerError, MessageFilter, QueuePosition, ReceivedMessage};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

use super::now;

pub(super) async fn run(name_server: &str, group: &str, mode: &str, name: &str) {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let client = Client::builder().namesrv(name_server).build().expect("the address is valid");
    let member = client
        .group_consumer(group)
        .subscribe(format!("{group}-orders"), MessageFilter::TagExpression("paid || sent".into()))
        .subscribe(format!("{group}-refunds"), MessageFilter::tags(["open"]))
        // A restarted broker serves its old members before it is in the routes again.
        .wait_for_topic()
        .start(QueuePosition::Earliest);
    let member = match mode {
        "Concurrent" => member.max_attempts(3),
        "Ordered" => member.ordered(),
        "ByKey" => member.ordered_by(|message| fields(message)[0]),
        _ => panic!("{mode} is not Concurrent, Ordered or ByKey"),
    };
    let member = member.build().expect("the settings are valid");
    let process = async {
        let ended = member.run(CONCURRENCY, |message| handle(name.to_owned(), message)).await;
        ended.unwrap_or_else(|error| panic!("{error}"));
    };
    let leave = async {
        print_assignments_until_terminated(&member, name).await;
        let report = member.shutdown(Duration::from_secs(30)).await;
        assert!(report.left && report.uncommitted == 0, "{report:?}");
    };
    tokio::join!(process, leave);
    println!("{} {name} left", now());
}

async fn print_assignments_until_terminated(member: &GroupConsumer, name: &str) {
    let mut terminated = signal(SignalKind::terminate()).expect("the signal can be handled");
    let mut printed = Vec::new();
    while timeout(Duration::from_millis(100), terminated.recv()).await.is_err() {
        let queues = member.assignment();
        if queues != printed {
            let names: Vec<_> =
                queues.iter().map(|queue| format!("{}/{}", queue.topic(), queue.id())).collect();
            println!("{} {name} owns {}", now(), names.join(" "));
            printed = queues;
        }
    }
}

async fn handle(name: String, message: ReceivedMessage) -> Result<(), HandlerError> {
    let (began, attempt, [_, millis, failures, delay_level]) = (now(), message.attempt(), fields(&message));
    sleep(Duration::from_millis(millis.into())).await;
    let (outcome, result) = match delay_level {
        _ if attempt > failures => ("handled", Ok(())),
        0 => ("failed", Err(io::Error::other("as planned").into())),
        _ => ("failed", Err(HandlerError::retry_after(Duration::from_secs(1), "as planned"))),
    };
    println!("{} {name} {outcome} {} {} {attempt} {began}", now(), message.message_id(), message.topic());
    result
}

fn fields(message: &ReceivedMessage) -> [u32; 4] {
    let body = String::from_utf8_lossy(message.body());
    let fields: Vec<_> = body.split(' ').map(|field| field.parse().expect("a number")).collect();
    fields.try_into().expect("four numbers")
}

/// As Java's default.
const CONCURRENCY: NonZeroUsize = NonZeroUsize::new(20).expect("not zero");
