//! The advice of `rmq explain` for a message that crashes each member that receives it.

use std::mem;

use rocketmq_client::{Message, MessageFilter};
use rocketmq_tests::log_text::{LogText, explain_json};
use tokio::{runtime::Builder, task::spawn_blocking, time::Instant};

use crate::{
    group::settings::next,
    support::{
        rmq,
        setup::{BUDGET, RESTART, client, cluster_for_consumers, producer, started},
    },
};

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_command_names_the_message() {
    let (name, cluster) = ("crash-loop", cluster_for_consumers());
    cluster.create_topic(name, 1).unwrap();
    let sender = started(producer(cluster.namesrv())).await;
    for body in ["harmless", "poison"] {
        sender.send(Message::new(name, body)).await.unwrap();
    }
    let member = move || client(cluster).group_consumer(name).subscribe(name, MessageFilter::All).build();
    let first = member().unwrap();
    next(&first).await.ack();
    first.shutdown(BUDGET).await;

    let log = LogText::default();
    // The end of its runtime stops a member as a crash does: its locks remain.
    let crash = async || {
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(log.clone()).finish();
        let life = move || {
            let _logging = tracing::subscriber::set_default(subscriber);
            Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
                let member = member().unwrap();
                mem::forget((next(&member).await, member));
            });
        };
        spawn_blocking(life).await.unwrap();
    };
    crash().await;
    crash().await;
    let advice = format!("doctor --group {name}");
    let (_, summary) = explain_json(&log.text());
    assert!(summary.to_string().contains(&format!("rmq {advice}")), "{summary}\n{}", log.text());

    let follow_advice = async {
        let (line, began) = (format!("{advice} -n {} --timeout 20s", cluster.namesrv()), Instant::now());
        // A message counts as stuck once it has waited for a minute.
        while !rmq::words(&line).await.1.contains(&format!("{name}@broker-a:0 at offset 1")) {
            assert!(began.elapsed() < RESTART, "the doctor does not name the message");
        }
    };
    let keep_crashing = async {
        loop {
            crash().await;
        }
    };
    tokio::select! { () = follow_advice => {}, never = keep_crashing => never }
}
