//! Request and reply. The long-lived service sends requests, and both services reply by echoing the body.

use std::{num::NonZeroUsize, sync::Arc};

use anyhow::Result;
use rocketmq_client::{Client, HandlerError, Message, MessageFilter, Producer, QueuePosition, SendOptions};

use crate::quota::Quota;

/// Sends requests one at a time, each with a unique body.
pub(crate) async fn ask(producer: Producer, quota: Arc<Quota>, task: u64) -> Result<()> {
    for number in 0_u64.. {
        quota.take().await?;
        let body = format!("{task}/{number}");
        let reply = producer.request(Message::new(TOPIC, body.clone()), SendOptions::default()).await;
        match &reply {
            Ok(reply) => println!("asked {body} reply {}", String::from_utf8_lossy(reply.body())),
            Err(error) => {
                tracing::info!(body, %error, "a request has failed");
                println!("asked {body} failed");
            }
        }
        quota.give_back(reply.is_err().into()).await;
    }
    Ok(())
}

pub(crate) async fn reply(client: Client) -> Result<()> {
    let member = client.group_consumer(GROUP).subscribe(TOPIC, MessageFilter::All);
    let member = member.wait_for_topic().start(QueuePosition::Earliest).build()?;
    let producer = client.producer(GROUP).build()?;
    let replies = member.run(CONCURRENCY, |request| {
        let producer = producer.clone();
        async move {
            // Do not fail the handler: a redelivery would come after the request's deadline.
            if let Err(error) = producer.reply(&request, request.body().clone()).await {
                tracing::info!(%error, "a reply has failed");
            }
            Ok::<_, HandlerError>(())
        }
    });
    replies.await?;
    Ok(())
}

pub(crate) const TOPIC: &str = "requests";
pub(crate) const GROUP: &str = "replies";
const CONCURRENCY: NonZeroUsize = NonZeroUsize::new(20).expect("not zero");
