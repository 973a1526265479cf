//! A response that arrives after the deadline resolves an unknown outcome.

use std::{error::Error, time::Duration};

use rocketmq_transport::{Certainty, Code, Request, Transport, TransportConfig, test_support::Network};

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut network = Network::new(4_096);
    let transport = Transport::builder(TransportConfig::default()).connector(network.connector()).build()?;
    let peer = "broker-a:10911".parse()?;

    let call =
        transport.call(&peer, Request::new(Code(10), &[("topic", "orders")]), Duration::from_millis(500));
    let (ended, (mut broker, request)) = tokio::join!(call, async {
        let mut broker = network.accept().await;
        let request = broker.expect().await;
        (broker, request)
    });
    let error = ended.err().ok_or("the request has not timed out")?;
    println!("{error}");
    assert_eq!(error.certainty(), Certainty::Unknown);

    // The connection is still open, and remembers the request.
    broker.respond(&request).await;
    let late = error.late_answer().ok_or("no response can arrive")?;
    let response = late.wait().await.ok_or("the connection has ended")?;
    println!("the peer has carried it out after all, with the status {}", response.code());
    assert_eq!(response.code(), Code::SUCCESS);
    Ok(())
}

#[test]
fn it_runs() -> Result<(), Box<dyn Error>> {
    main()
}
