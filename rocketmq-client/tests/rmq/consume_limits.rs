//! `rmq consume` with bodies that are far longer than they are stored.

use std::time::Duration;

use bytes::Bytes;
use rocketmq_client::{Compression, CompressionFormat, EmbeddedBroker, Message, Producer};
use tokio::io::AsyncReadExt as _;

use crate::process::{command, peak_kib, rmq};

/// A broker with compressed bodies of these lengths in one queue.
async fn broker(lengths: &[usize]) -> EmbeddedBroker {
    let broker = EmbeddedBroker::builder().topic("t", 1).start().await.expect("a free port");
    let producer =
        Producer::builder("shop").namesrv(broker.namesrv().as_str()).timeout(Duration::from_secs(60));
    let producer =
        producer.compression(Compression::from(CompressionFormat::Zstd)).build().expect("valid settings");
    let body = Bytes::from(vec![b'x'; 4 << 20]);
    for length in lengths {
        producer.send(Message::new("t", body.slice(..*length))).await.expect("it is stored");
    }
    broker
}

fn line(broker: &EmbeddedBroker, mode: &str) -> String {
    format!("consume --namesrv {} --topic t --group {mode} --mode {mode} --from earliest", broker.namesrv())
}

#[tokio::test]
async fn an_unreadable_message_has_a_line_on_standard_error() {
    let broker = broker(&[10_001, 10_000]).await;
    for (mode, code, consequence) in
        [("pull", 1, "attempts at unreadable messages: "), ("pop", 0, "this attempt has failed")]
    {
        let ended = rmq(&format!("{} --max-body-bytes 10000 --count 1", line(&broker, mode))).await;
        assert_eq!((ended.code, ended.out.len()), (Some(code), 10_001), "{}", ended.err);
        for text in ["at offset 0 of queue 0", "exceeds 10000 bytes", "--max-body-bytes", consequence] {
            assert!(ended.err.contains(text), "{}", ended.err);
        }
    }
}

#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
#[tokio::test]
#[cfg_attr(target_os = "linux", ignore = "long: tests/run has it")]
async fn a_gibibyte_of_compressed_bodies_takes_the_process_less_than_100_mib() {
    let broker = broker(&[4 << 20; 256]).await;
    for mode in ["pull", "pop"] {
        let mut process = command(line(&broker, mode).split(' ')).spawn().unwrap();
        process.stdout.as_mut().unwrap().read_exact(&mut vec![0; 16 * (4 << 20)]).await.unwrap();
        let peak = peak_kib(&process);
        println!("{mode}: {peak} KiB");
        assert!(peak < 100 << 10);
        process.kill().await.unwrap();
    }
}
