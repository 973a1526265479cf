//! Finds out whether a message was stored after its send timed out.

use std::{error::Error, time::Duration};

use rocketmq_client::{
    Certainty, Client, Duplicates, EmbeddedBroker, FaultSite, LateOutcome, Message, Producer, Resolution,
    SendError,
};

/// Sends a message to a broker that stores it, and responds too late or not at all.
async fn send(producer: &Producer) -> Result<SendError, Box<dyn Error>> {
    match producer.send(Message::new("payments", "12.50")).await {
        Ok(receipt) => Err(format!("{} was stored in time", receipt.message_id()).into()),
        // The message is certainly not stored, so it can be sent again.
        Err(error) if error.certainty() != Certainty::Unknown => Err(error.into()),
        Err(error) => Ok(error),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let broker = EmbeddedBroker::builder().topic("payments", 1).start().await?;
    let client = Client::builder().namesrv(broker.namesrv().as_str()).build()?;
    // A payment must not be sent twice, so the producer does not retry a send with an unknown outcome.
    let producer = client.producer("bank").duplicates(Duplicates::Forbid).build()?;

    // Request code 310 is a send. The first response is delayed by 4 s, so it arrives after the send's 3 s
    // timeout.
    broker.set_faults(FaultSite::EveryBroker, ["code=310,delay=4000".parse()?])?;
    let error = send(&producer).await?;
    match error.late_outcome(Duration::from_secs(10)).await {
        LateOutcome::Stored { location, .. } => {
            println!("stored in {}, says the late response", location.queue())
        }
        outcome => return Err(format!("{outcome:?}").into()),
    }

    // The second response never arrives, so ask the broker whether it stored the message.
    broker.set_faults(FaultSite::EveryBroker, ["code=310,never".parse()?])?;
    let error = send(&producer).await?;
    match producer.resolve_unknown(&error, Duration::from_secs(10)).await? {
        Resolution::Stored(copy) => println!("stored in {}, says the broker", copy.location().queue()),
        // The broker may still store the message. A real application would check again later, or alert an
        // operator.
        resolution => return Err(format!("{resolution:?}").into()),
    }
    assert_eq!(broker.stored_count("payments"), 2);
    client.shutdown(Duration::from_secs(3)).await;
    Ok(())
}
