//! Brokers store a batch of bodies that were each compressed, and Java's consumer reads them.

use std::net::SocketAddr;

use rocketmq_client::{CompressionFormat, Message};
use rocketmq_tests::apache::Cluster;

use crate::support::{
    rmq,
    setup::{cluster_for_consumers, cluster_of_version_four, producer, proxied, started},
};

#[tokio::test(flavor = "multi_thread")]
async fn copies_stay_compressed_at_version_four() {
    let cluster = cluster_of_version_four();
    assert_copies_stay_compressed(cluster, cluster.namesrv(), "packed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_stay_compressed_at_version_five() {
    let cluster = cluster_for_consumers();
    assert_copies_stay_compressed(cluster, cluster.namesrv(), "packed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_stay_compressed_behind_the_proxy() {
    let (cluster, proxy) = proxied();
    assert_copies_stay_compressed(cluster, proxy, "packed-proxied").await;
}

/// Copies small and large messages in turn, in each format, to another topic of `cluster` through `target`.
async fn assert_copies_stay_compressed(cluster: &Cluster, target: SocketAddr, from: &str) {
    let to = format!("{from}-copy");
    cluster.create_topic(from, 1).expect("a running broker");
    // The topic has no message type, which the proxy reads as `NORMAL`.
    cluster.create_topic(&to, 1).expect("a running broker");
    for format in [CompressionFormat::Zlib, CompressionFormat::Lz4, CompressionFormat::Zstd] {
        let producer = started(producer(cluster.namesrv()).compression(format)).await;
        for number in 0..10 {
            let body = format!("apple {number} ").repeat([1, 2_000][number % 2]);
            producer.send(Message::new(from, body)).await.expect("a running broker");
        }
    }
    let originals = cluster.dump(from).expect("a running broker");
    let sides = format!("-n {} -t {from} --to-namesrv {target} --to-topic {to}", cluster.namesrv());
    let (code, text) = rmq::words(&format!("copy {sides} -g {from} --timeout 30s")).await;
    assert_eq!(code, Some(0), "{text}");
    let copies = cluster.dump(&to).expect("a running broker");
    assert_eq!((originals.len(), copies.len()), (30, 30));
    for (original, copy) in originals.iter().zip(&copies) {
        assert_eq!(copy.body_sha256, original.body_sha256);
        assert!(copy.store_size < original.store_size + 400, "{copy:?}");
    }
}
