//! Lets a request time out in each stage, and prints its log line and its error.
//!
//! The network is in memory, and the clock jumps to each deadline.

use std::{error::Error, sync::Arc, time::Duration};

use rocketmq_transport::{
    Admission, CallOptions, Certainty, Code, Limit, Request, RequestDeadline, Stage, Transport,
    TransportConfig, TransportError,
    test_support::{Dialing, Network, Readiness, ScriptedSigner},
};

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().without_time().with_max_level(tracing::Level::WARN).init();
    for (stage, certainty) in [
        (Stage::Admission, Certainty::NotSent),
        (Stage::Connect, Certainty::NotSent),
        (Stage::Signing, Certainty::NotSent),
        (Stage::BeforeWrite, Certainty::NotSent),
        (Stage::Writing, Certainty::Unknown),
        (Stage::AwaitingResponse, Certainty::Unknown),
    ] {
        let error = time_out_in(stage).await?;
        println!("{error}\n");
        assert_eq!((error.stage(), error.certainty()), (stage, certainty));
    }
    Ok(())
}

async fn time_out_in(stage: Stage) -> Result<TransportError, Box<dyn Error>> {
    let network = Network::new(4_096);
    let signer = Arc::new(ScriptedSigner::new(Readiness::Ready));
    let mut config = TransportConfig::default();
    config.client_limit = Limit { requests: 100, bytes: 1 << 20 };
    let transport =
        Transport::builder(config).connector(network.connector()).signer(signer.clone()).build()?;

    let mut _memory = None;
    match stage {
        // Other work holds all the memory.
        Stage::Admission => _memory = transport.retain(1 << 20).ok(),
        Stage::Connect => network.set_dialing(Dialing::Hold),
        Stage::Signing => signer.set(Readiness::Hold),
        // The socket accepts no byte, or only the first ten.
        Stage::BeforeWrite => network.set_allowance(0),
        Stage::Writing => network.set_allowance(10),
        // The peer does not respond.
        _ => {}
    }

    let mut options = CallOptions::from(RequestDeadline::after(Duration::from_millis(500)));
    options.admission = Admission::Wait;
    let ended = transport.call(&"broker-a:10911".parse()?, Request::new(Code(28), &()), options).await;
    Ok(ended.err().ok_or("the request has not timed out")?)
}

#[test]
fn it_runs() -> Result<(), Box<dyn Error>> {
    main()
}
