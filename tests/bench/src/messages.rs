//! The messages that consumers receive: many that are stored before they start, and some that are sent
//! meanwhile.

use std::{
    thread,
    time::{Duration, Instant, SystemTime, SystemTimeError, UNIX_EPOCH},
};

use bytes::Bytes;
use rocketmq_client::{Message, MessageQueue, Producer, SendOptions};
use tokio::time::sleep;

use crate::{ClientOptions, Result, loads::CONSUMER_LOAD, wire::decimal};

/// The topic of the messages that are sent meanwhile.
pub(crate) const TIMED_TOPIC: &str = "BenchTimedTopic";
/// Messages per second that are sent meanwhile.
pub(crate) const RATE: u64 = 200;
/// More messages than a consumer receives in a run.
pub(crate) const STORED: u32 = 960_000;
/// The tag of one stored message in [`TAGGED`]. The others have none.
pub(crate) const TAG: &str = "wanted";
const TAGGED: u32 = 4;
/// Messages that are sent at once. The broker stores each as a record of its own.
pub(crate) const BATCH: u32 = 160;

/// Fills the queues of a topic evenly.
pub(crate) async fn store(producer: &Producer, topic: &str, queues: u32, count: u32) -> Result<()> {
    for queue in (0..count / BATCH).map(|batch| batch % queues) {
        let batch = Vec::from_iter((0..BATCH).map(|number| {
            let message = Message::new(topic, body());
            if number % TAGGED == 0 { message.with_tag(TAG) } else { message }
        }));
        producer.send_batch(&batch, to_queue(topic, queue)).await?;
    }
    Ok(())
}

/// Waits for `time`, or until a consumer has `received` three quarters of its stored messages. After that, a
/// queue may be empty.
pub(crate) fn wait_while_backlog_lasts(options: &ClientOptions, time: Duration, received: impl Fn() -> u64) {
    let backlog = if options.tag.is_some() { STORED / TAGGED } else { STORED };
    let end = Instant::now() + time;
    while Instant::now() < end && received() < u64::from(backlog / 4 * 3) {
        thread::sleep(Duration::from_millis(50));
    }
}

pub(crate) fn body() -> Bytes {
    Bytes::from_static(&[b'.'; CONSUMER_LOAD.body])
}

pub(crate) fn to_queue(topic: &str, queue: u32) -> SendOptions {
    let mut options = SendOptions::default();
    options.queue = Some(MessageQueue::new(topic, "broker-a", queue));
    options
}

/// Sends messages whose bodies begin with the present time. Ends if there is no time.
pub(crate) async fn send_timed(producer: Producer, topic: String) -> Result<(), SystemTimeError> {
    loop {
        if let Err(error) = producer.send(Message::new(&*topic, timed_body()?)).await {
            eprintln!("bench: a message for the consumers was not sent: {error}");
        }
        sleep(Duration::from_secs(1) / RATE as u32).await;
    }
}

/// A body that begins with the present time.
pub(crate) fn timed_body() -> Result<String, SystemTimeError> {
    Ok(format!("{:.<1$}", now_us()?, CONSUMER_LOAD.body))
}

/// When a message was sent, in microseconds since the Unix epoch. `None` if its body does not begin with the
/// time.
pub(crate) fn sent_us(body: &[u8]) -> Option<i64> {
    decimal::read(body).map(|(sent, _)| sent)
}

/// Microseconds since the Unix epoch.
pub(crate) fn now_us() -> Result<i64, SystemTimeError> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_micros() as i64)
}
