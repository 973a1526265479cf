//! A consumer in a separate process, which a test can suspend and kill.
//!
//! The arguments are a name server, a consumer group, a topic and the invisible time in seconds. Each
//! received message and each ack is a line on standard output. It begins with the time in microseconds
//! since 1970.
//!
//! With a name server, a consumer group, `--member`, a mode and a name, it is a [`member`].

use std::{
    env, io,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use rocketmq_client::{Client, PopConsumer, StartPosition};
use rocketmq_tests::member::{self, now};
use tokio::task::JoinSet;

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match &arguments[..] {
        [name_server, group, topic, invisible_seconds] => {
            pop(name_server, group, topic, invisible_seconds).await
        }
        [name_server, group, flag, mode, name] if flag == "--member" => {
            tracing_subscriber::fmt().with_writer(io::stderr).init();
            let client = Client::builder().namesrv(name_server).build().expect("the address is valid");
            let report = member::run(&client, group, mode, name).await;
            assert!(report.left && report.uncommitted == 0, "{report:?}");
            println!("{} {name} left", now());
        }
        _ => panic!("usage: NAME_SERVER GROUP (TOPIC INVISIBLE_SECONDS | --member MODE NAME)"),
    }
}

async fn pop(name_server: &str, group: &str, topic: &str, invisible_seconds: &str) {
    let invisible_time = Duration::from_secs(invisible_seconds.parse().expect("a number of seconds"));
    let client = Client::builder().namesrv(name_server).build().expect("the address is valid");
    let consumer = client.pop_consumer(group, topic).start(StartPosition::Earliest);
    let consumer = consumer.invisible_time(invisible_time).max_buffered(MAX_BUFFERED);
    let consumer = consumer.build().expect("the settings are valid");
    let workers: JoinSet<()> = (0..WORKERS).map(|_| receive_and_ack(consumer.clone())).collect();
    workers.join_all().await;
}

/// Receives and acks messages until the process is killed.
async fn receive_and_ack(consumer: PopConsumer) {
    loop {
        let delivery = consumer.receive().await.unwrap_or_else(|error| panic!("{error}"));
        let (id, attempt) = (delivery.message_id(), delivery.attempt());
        println!("{} received {id} {attempt} {}", now(), delivery.queue().broker());
        // The ack ends the invisible time.
        let visible_at = delivery.invisible_for().map(|left| Instant::now() + left);
        match delivery.ack().await {
            // The message may have been delivered again before the ack.
            Ok(()) if visible_at.is_some_and(|at| at <= Instant::now()) => println!("{} late {id}", now()),
            Ok(()) => println!("{} acked {id} {}", now(), ACKS.fetch_add(1, Relaxed) + 1),
            Err(error) => println!("{} {} {id}", now(), error.certainty()),
        }
    }
}

/// The number of acks that were confirmed within the invisible time.
static ACKS: AtomicUsize = AtomicUsize::new(0);

const WORKERS: usize = 32;
const MAX_BUFFERED: usize = 64;
