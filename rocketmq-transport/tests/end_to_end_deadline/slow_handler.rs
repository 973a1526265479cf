//! Calls to this crate's own server while its handler is slow.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use rocketmq_transport::{Command, Response, ServerConfig, Stream, WriteReport, serve};
use tokio::time::sleep;

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn large_calls_to_a_slow_handler_do_not_stall_their_connection() {
    let slow = |_: Command, _: SocketAddr| async {
        sleep(5 * SECOND).await;
        Some(Response::success())
    };
    let (client, mut network) = setup(LARGE_PIPE);
    let body = Bytes::from(vec![7; 4_000_000]);
    let calls: Vec<_> = (0..30).map(|_| client.call(within(30 * SECOND).body(body.clone()))).collect();
    let stream = Stream::new(network.accept().await.into_stream(), WriteReport::Exact);
    tokio::spawn(serve(stream, ([127, 0, 0, 1], 1).into(), Arc::new(slow), ServerConfig::default()));
    for call in calls {
        call.succeeds().await;
    }
    assert_eq!(network.dials(), 1);
    assert_idle(&client);
}
