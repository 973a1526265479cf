//! A request whose future is dropped while it is queued never reaches the peer.

use std::{error::Error, time::Duration};

use rocketmq_transport::{Code, Request, Transport, TransportConfig, test_support::Network};
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut network = Network::new(4_096);
    let transport = Transport::builder(TransportConfig::default()).connector(network.connector()).build()?;
    let peer = "broker-a:10911".parse()?;

    // The socket is full, so the request stays in the queue until its caller gives up.
    network.set_allowance(0);
    let call = transport.call(&peer, Request::new(Code(10), &[("topic", "withdrawn")]), 60 * SECOND);
    assert!(timeout(SECOND, call).await.is_err());
    println!("requests in flight after the drop: {}", transport.usage().client.requests);

    // The socket accepts bytes again. The first frame that the peer reads belongs to the next request.
    let mut broker = network.accept().await;
    broker.accept_all();
    let (completed, seen) =
        tokio::join!(transport.call(&peer, Request::new(Code(10), &[("topic", "next")]), SECOND), async {
            let request = broker.expect().await;
            broker.respond(&request).await;
            request
        });
    completed?;
    println!("the peer has read {} frame, for the topic {:?}", broker.frames_seen(), seen.field("topic"));
    assert_eq!((broker.frames_seen(), seen.field("topic").as_deref()), (1, Some("next")));
    Ok(())
}

#[test]
fn it_runs() -> Result<(), Box<dyn Error>> {
    main()
}
