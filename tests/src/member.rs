//! A member of a consumer group that prints what it does, as `GroupMembers.java` and `member.go` do.
//!
//! All members subscribe to `<group>-orders` with `paid || sent` and to `<group>-refunds` with `open`.
//! Concurrent ones make three attempts. A body begins with four numbers: a key, the milliseconds that the
//! handler takes, how many attempts fail, and the delay level of the retry.
//!
//! Each printed line consists of the time in microseconds since the Unix epoch, the member's name, and one
//! of:
//!
//! - `owns <topic>/<queue>@<broker>...`
//! - `handled` or `failed`, with message id, topic, attempt, the time at which the handler began, and the
//!   broker, queue and offset at which the message was read
//! - `left`
//!
//! Go's member prints neither the brokers of its queues nor where a message was read.

use std::{
    io,
    num::NonZeroUsize,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rocketmq_client::{
    Client, GroupConsumer, GroupShutdownReport, HandlerError, MessageFilter, QueuePosition, ReceivedMessage,
};
use tokio::{
    signal,
    time::{sleep, timeout},
};

/// Runs a member until SIGTERM, and shuts it down.
///
/// # Panics
///
/// If `mode` is not `Concurrent`, `Ordered` or `ByKey`, or if the consumer fails permanently.
pub async fn run(client: &Client, group: &str, mode: &str, name: &str) -> GroupShutdownReport {
    let member = client
        .group_consumer(group)
        .subscribe(format!("{group}-orders"), MessageFilter::TagExpression("paid || sent".into()))
        .subscribe(format!("{group}-refunds"), MessageFilter::tags(["open"]))
        // A restarted broker serves its old members before it is in the routes again.
        .wait_for_topic()
        .start(QueuePosition::Earliest);
    let member = match mode {
        "Concurrent" => member.max_attempts(MAX_ATTEMPTS),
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
        member.shutdown(Duration::from_secs(30)).await
    };
    tokio::join!(process, leave).1
}

async fn print_assignments_until_terminated(member: &GroupConsumer, name: &str) {
    #[cfg(unix)]
    let listener = signal::unix::signal(signal::unix::SignalKind::terminate());
    #[cfg(windows)]
    let listener = signal::windows::ctrl_c();
    let mut terminated = listener.expect("the signal can be handled");
    let mut printed = Vec::new();
    while timeout(Duration::from_millis(100), terminated.recv()).await.is_err() {
        let queues = member.assignment();
        if queues != printed {
            let names: Vec<_> = queues
                .iter()
                .map(|queue| format!("{}/{}@{}", queue.topic(), queue.id(), queue.broker()))
                .collect();
            println!("{} {name} owns {}", now(), names.join(" "));
            printed = queues;
        }
    }
}

/// Does what the body of `message` says.
///
/// # Errors
///
/// On the attempts that the body asks to fail.
pub async fn handle(name: String, message: ReceivedMessage) -> Result<(), HandlerError> {
    let (began, attempt, [_, millis, failures, delay_level]) = (now(), message.attempt(), fields(&message));
    if millis > 0 {
        sleep(Duration::from_millis(millis.into())).await;
    }
    let (outcome, result) = match delay_level {
        _ if attempt > failures => ("handled", Ok(())),
        0 => ("failed", Err(io::Error::other("as planned").into())),
        _ => ("failed", Err(HandlerError::retry_after(Duration::from_secs(1), "as planned"))),
    };
    print_call(&name, outcome, &message, began);
    result
}

/// Prints the line for a handler call that has just finished.
pub fn print_call(name: &str, outcome: &str, message: &ReceivedMessage, began: u128) {
    let (id, topic, attempt) = (message.message_id(), message.topic(), message.attempt());
    let queue = message.queue();
    let place = format_args!("{} {} {}", queue.broker(), queue.id(), message.queue_offset());
    println!("{} {name} {outcome} {id} {topic} {attempt} {began} {place}", now());
}

/// The microseconds since 1970.
#[must_use]
pub fn now() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is right").as_micros()
}

fn fields(message: &ReceivedMessage) -> [u32; 4] {
    let mut fields = str::from_utf8(message.body()).expect("text").split(' ');
    std::array::from_fn(|_| fields.next().and_then(|field| field.parse().ok()).expect("four numbers"))
}

/// A concurrent member's attempt limit.
pub const MAX_ATTEMPTS: u32 = 3;
/// The same as Java's default.
const CONCURRENCY: NonZeroUsize = NonZeroUsize::new(20).expect("not zero");
