//! Sends from synchronous code, on several threads.

use std::{error::Error, thread, time::Duration};

use rocketmq_client::{Client, EmbeddedBroker, Message};
use tokio::runtime::Builder;

fn main() -> Result<(), Box<dyn Error>> {
    // The worker thread drives connections, heartbeats and submitted messages between calls to `block_on`. A
    // current-thread runtime would not.
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let broker = runtime.block_on(EmbeddedBroker::start())?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    let producer = client.producer("shop").timeout(Duration::from_secs(30)).build()?;

    // Any thread outside the runtime may block on a send.
    let send = |body| runtime.block_on(producer.send(Message::new("orders", body)));
    let receipt = thread::scope(|scope| scope.spawn(|| send("two apples")).join()).expect("no panic")?;
    println!("{} is stored in {}", receipt.message_id(), receipt.queue());

    // `submit` returns before the message is stored. `flush` waits for all messages, and returns the first
    // failure.
    for number in 0..100 {
        drop(runtime.block_on(producer.submit(Message::new("orders", format!("order {number}"))))?);
    }
    runtime.block_on(producer.flush())?;
    assert_eq!(broker.stored_count("orders"), 101);

    runtime.block_on(client.shutdown(Duration::from_secs(3)));
    Ok(())
}
