//! A limit on in-flight bytes refuses a large request but still admits a small one.

use std::{error::Error, time::Duration};

use rocketmq_transport::{
    Certainty, Code, Request, Stage, Transport, TransportConfig, test_support::Network,
};

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut network = Network::new(1 << 20);
    let mut config = TransportConfig::default();
    config.data_limit.bytes = 100_000;
    let transport = Transport::builder(config).connector(network.connector()).build()?;
    let peer = "broker-a:10911".parse()?;
    let send = |bytes| {
        let request = Request { code: Code(10), header: &(), body: vec![0; bytes].into() };
        transport.call(&peer, request, Duration::from_secs(3))
    };

    // The first request is still in flight when the second starts. With `Admission::Wait`, the second would
    // wait for capacity instead of failing.
    let (first, second, third, _broker) = tokio::join!(biased; send(60_000), send(60_000), send(1_000), async {
        let mut broker = network.accept().await;
        for _ in 0..2 {
            let request = broker.expect().await;
            broker.respond(&request).await;
        }
        broker
    });
    first.and(third)?;
    let error = second.err().ok_or("the second request was admitted")?;
    println!("{error}");
    assert_eq!((error.stage(), error.certainty()), (Stage::Admission, Certainty::Refused));
    Ok(())
}

#[test]
fn it_runs() -> Result<(), Box<dyn Error>> {
    main()
}
