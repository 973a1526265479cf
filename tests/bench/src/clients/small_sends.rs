//! Small sends at a steady rate, in a process that also reads a backlog.

use std::time::{Duration, Instant};

use bytes::Bytes;
use rocketmq_client::{Message, Producer};
use tokio::{sync::oneshot, task::JoinSet, time::interval};

use super::{Kind, consumer};
use crate::{
    ClientOptions, Measurement, Result,
    wire::{GROUP, TOPIC},
};

/// The percentiles are those of the sends that began in the measured part. The requests are the messages of
/// the backlog.
pub(super) async fn run(kind: Kind, options: &ClientOptions) -> Result<Measurement> {
    let reading = consumer::new_client(options)?;
    let sending = if kind == Kind::SharedClient { reading.clone() } else { consumer::new_client(options)? };
    let producer = sending.producer(GROUP).build()?;
    // The route and the connection are there before the backlog comes.
    producer.send(message()).await?;
    let (stop, stopped) = oneshot::channel();
    let sender = tokio::spawn(send_steadily(producer, stopped));
    let mut start = Instant::now();
    let backlog = consumer::run_in(&reading, Kind::GroupConsumer, options, || start = Instant::now()).await?;
    drop(stop);
    let measured = sender.await??.into_iter().filter(|(began, _)| *began >= start);
    Ok(backlog.with_times(measured.map(|(_, time)| time.as_nanos() as u64).collect()))
}

/// Returns the start and the duration of each send, also of those that are in flight at the stop.
///
/// A send does not wait for earlier ones, so a stall shows in as many times as it would delay.
async fn send_steadily(
    producer: Producer,
    mut stopped: oneshot::Receiver<()>,
) -> Result<Vec<(Instant, Duration)>> {
    let (mut due, mut sends) = (interval(INTERVAL), JoinSet::new());
    loop {
        tokio::select! {
            _ = &mut stopped => return sends.join_all().await.into_iter().collect(),
            _ = due.tick() => drop(sends.spawn(timed_send(producer.clone()))),
        }
    }
}

async fn timed_send(producer: Producer) -> Result<(Instant, Duration)> {
    let began = Instant::now();
    producer.send(message()).await?;
    Ok((began, began.elapsed()))
}

/// It is stored behind the backlog, where no consumer gets in a run.
fn message() -> Message {
    Message::new(TOPIC, Bytes::from_static(&[b'.'; BODY_BYTES]))
}

const INTERVAL: Duration = Duration::from_millis(1);
const BODY_BYTES: usize = 100;
