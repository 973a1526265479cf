//! Our producer with default settings, behind the commands of [`sender`](super::sender).

use std::{io, time::Duration};

use rocketmq_client::{Message, Producer, transport::Certainty};
use tokio::runtime::Builder;

use super::{record::SendOutcome, sender::SendEnd};
use crate::{Result, messages};

/// Executes commands until standard input ends.
pub(crate) fn serve() -> Result<()> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let mut running = None;
    let mut sends = Vec::new();
    for line in io::stdin().lines() {
        let line = line?;
        match Vec::from_iter(line.split(' '))[..] {
            ["start", namesrv, topic, name] => {
                let producer = Producer::builder(name).namesrv(namesrv).build()?;
                running = Some((producer, topic.to_owned(), name.to_owned()));
                println!("null");
            }
            ["send"] => {
                let (producer, topic, name) = running.clone().ok_or("no producer")?;
                let message = Message::new(topic, messages::body()).with_tag(name);
                sends.push(runtime.spawn(send(producer, message.with_flag(sends.len().try_into()?))));
            }
            ["finish"] => {
                let (producer, ..) = running.take().ok_or("no producer")?;
                let ends = sends.drain(..).map(|send| runtime.block_on(send)?).collect::<Result<Vec<_>>>()?;
                // All sends have ended, so the report adds nothing.
                _ = runtime.block_on(producer.shutdown(Duration::from_secs(3)));
                println!("{}", serde_json::to_string(&ends)?);
            }
            _ => return Err(format!("unknown command `{line}`").into()),
        }
    }
    Ok(())
}

async fn send(producer: Producer, message: Message) -> Result<SendEnd> {
    let outcome = match producer.send(message).await.map_err(|error| error.certainty()) {
        Ok(_) => SendOutcome::Confirmed,
        Err(Certainty::NotSent) => SendOutcome::NotSent,
        Err(Certainty::Refused) => SendOutcome::Refused,
        Err(_) => SendOutcome::Failed,
    };
    Ok((outcome, messages::now_us()?))
}
