//! What our client does for the comparison. `Requests.java` and `RequestsOfFive.java` do the same, in this
//! order.

use std::{
    error::Error,
    num::NonZeroU16,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::future::try_join_all;
use rocketmq_client::{
    BrokerSelection, Client, CompressionFormat, Delay, GroupConsumerBuilder, Message, MessageFilter,
    MessageQueue, QueuePosition, SendOptions, StartPosition, TimeBoundary, UnknownMessage,
};
use rocketmq_transport::AclSigner;
use tokio::time::sleep;

use super::recorder::Recorder;
use crate::support::setup::BUDGET;

type Outcome = Result<(), Box<dyn Error>>;

#[derive(Clone, Copy, Debug)]
pub(super) enum Situation {
    Admin,
    Produce,
    Pull,
    Sql,
    Reply,
    Member,
    Orderly,
    Timer,
    Pop,
    Checks,
}

impl Situation {
    /// The requests that are compared in this situation. Both clients have to send each of them.
    pub(super) fn codes(self) -> &'static [i32] {
        match self {
            Self::Admin => &[15, 17, 29, 30, 31, 106, 206],
            Self::Produce => &[12, 34, 35, 37, 105, 310],
            Self::Pull => &[11, 14, 15, 34, 35, 38],
            Self::Sql => &[46],
            Self::Reply => &[310, 325],
            Self::Member => &[11, 14, 15, 34, 35, 38],
            Self::Orderly => &[41, 42],
            Self::Checks => &[203, 400],
            Self::Timer => &[310, 370],
            Self::Pop => &[34, 200_050, 200_051, 200_053, 200_151],
        }
    }

    pub(super) async fn act(self, recorder: &Recorder) -> Outcome {
        let client = Client::builder().namesrv(&recorder.namesrv);
        match self {
            Self::Admin => {
                admin(&client.signer(Arc::new(AclSigner::new("access", "secret")?)).build()?).await
            }
            Self::Produce => produce(&client.build()?, recorder).await,
            Self::Pull => pull(&client.build()?, recorder).await,
            Self::Sql => sql(&client.build()?).await,
            Self::Reply => reply(&client.build()?).await,
            Self::Member => member(&client.build()?).await,
            Self::Orderly => orderly(&client.build()?).await,
            Self::Checks => checks(&client.build()?, recorder).await,
            Self::Timer => timer(&client.namespace_v2("space").build()?).await,
            Self::Pop => pop(&client.build()?, recorder).await,
        }
    }
}

async fn admin(client: &Client) -> Outcome {
    let (admin, offsets) = (client.admin().timeout(BUDGET), client.offsets().timeout(BUDGET));
    let brokers = BrokerSelection::Named(vec!["broker-a".to_owned()]);
    admin.create_topic(&format!("{NAME}-new"), NonZeroU16::try_from(2)?, &brokers).await?;
    admin.topics().await?;
    let queue = || MessageQueue::new(NAME, "broker-a", 0);
    offsets.earliest([queue()]).await.into_complete()?;
    offsets.latest([queue()]).await.into_complete()?;
    offsets
        .at_time(UNIX_EPOCH + Duration::from_secs(1), TimeBoundary::Lower, [queue()])
        .await
        .into_complete()?;
    offsets.commit(NAME, [(queue(), 0)]).await.into_complete()?;
    Ok(())
}

async fn produce(client: &Client, recorder: &Recorder) -> Outcome {
    let producer = client.producer(NAME).timeout(BUDGET).compression(CompressionFormat::Zlib).build()?;
    let receipt =
        producer.send(message("full").with_tag("paid").with_keys(["one", "two"]).with_flag(7)).await?;
    sent(recorder, 34).await;
    producer.send_oneway(message("oneway")).await?;
    producer.send(message("level").with_delay(Delay::Level(18))).await?;
    producer.send(Message::new(NAME, vec![0; 10_000]).with_property("kind", "compressed")?).await?;
    producer.send(message("sharded").with_sharding_key("key")?).await?;
    let batch = ["first", "second"].map(|kind| message(kind).with_tag("batched"));
    producer.send_batch(&batch, SendOptions::default()).await?;
    producer.begin_transaction(message("half"), SendOptions::default()).await?.commit().await?;
    producer.begin_transaction(message("half"), SendOptions::default()).await?.rollback().await?;
    producer.resolve_unknown(UnknownMessage::new(NAME, receipt.message_id()), BUDGET).await?;
    producer.shutdown(BUDGET).await;
    sent(recorder, 35).await;
    Ok(())
}

async fn pull(client: &Client, recorder: &Recorder) -> Outcome {
    let consumer = client.pull_consumer(NAME, NAME).start(QueuePosition::Earliest);
    let consumer = consumer.filter(MessageFilter::tags(["paid", "sent"])).build()?;
    consumer.receive().await?.ack();
    sent(recorder, 34).await;
    consumer.shutdown(BUDGET).await;
    client.shutdown(BUDGET).await;
    sent(recorder, 35).await;
    Ok(())
}

async fn sql(client: &Client) -> Outcome {
    let filter = MessageFilter::Sql("colour == 'red'".into());
    let consumer = client
        .pull_consumer(format!("{NAME}-sql"), NAME)
        .start(QueuePosition::Earliest)
        .filter(filter)
        .build()?;
    consumer.receive().await.expect_err("an invalid filter");
    Ok(())
}

async fn reply(client: &Client) -> Outcome {
    let producer = client.producer(NAME).timeout(3 * BUDGET).build()?;
    let consumer = client.pull_consumer(format!("{NAME}-reply"), NAME).start(QueuePosition::Earliest);
    let consumer = consumer.filter(MessageFilter::tags(["request"])).build()?;
    let reply = async {
        producer.reply(&*consumer.receive().await?, "body").await?;
        Ok(())
    };
    let (requested, replied) =
        tokio::join!(producer.request(message("request").with_tag("request"), SendOptions::default()), reply);
    requested?;
    replied
}

async fn member(client: &Client) -> Outcome {
    let member = member_of(client, "member").build()?;
    member.receive().await?.retry_after(Duration::from_secs(1)).await?;
    member.receive().await?.ack();
    member.shutdown(BUDGET).await;
    Ok(())
}

async fn orderly(client: &Client) -> Outcome {
    let member = member_of(client, "member").ordered().build()?;
    member.start().await?;
    member.shutdown(BUDGET).await;
    Ok(())
}

/// What a member asks about its group. In Java, the admin API and a member that leaves queue assignment to
/// brokers send these requests.
async fn checks(client: &Client, recorder: &Recorder) -> Outcome {
    let member = member_of(client, "checks").build()?;
    member.start().await?;
    // Members with equal subscriptions are not compared.
    let other =
        Client::builder().namesrv(&recorder.namesrv).build()?.group_consumer(format!("{NAME}-checks"));
    let other = other.subscribe(NAME, MessageFilter::All).build()?;
    other.start().await?;
    for &code in Situation::Checks.codes() {
        sent(recorder, code).await;
    }
    Ok(())
}

fn member_of(client: &Client, group: &str) -> GroupConsumerBuilder {
    client.group_consumer(format!("{NAME}-{group}")).subscribe(NAME, MessageFilter::tags(["paid", "sent"]))
}

async fn timer(client: &Client) -> Outcome {
    let (producer, hour) = (client.producer(NAME).timeout(BUDGET).build()?, Duration::from_secs(3_600));
    producer.send(message("after").with_delay(Delay::After(hour))).await?;
    let receipt = producer.send(message("until").with_delay(Delay::Until(SystemTime::now() + hour))).await?;
    Ok(producer.recall(receipt.recall_handle().ok_or("no handle")?).await?)
}

async fn pop(client: &Client, recorder: &Recorder) -> Outcome {
    let consumer =
        client.pop_consumer(format!("{NAME}-pop"), NAME).start(StartPosition::Earliest).ack_timeout(BUDGET);
    let consumer = consumer.filter(MessageFilter::tags(["batched"])).max_attempts(1).build()?;
    consumer.receive().await?.ack().await?;
    let mut last_attempt = consumer.receive().await?;
    last_attempt.extend(3 * BUDGET).await?;
    last_attempt.retry_after(Duration::from_secs(1)).await?;
    // Acks share a request only if they are ready together.
    let producer = client.producer(NAME).timeout(BUDGET).build()?;
    while recorder.requests(|code| code == 200_151).is_empty() {
        producer.send_batch(&vec![message("more").with_tag("batched"); 16], SendOptions::default()).await?;
        let deliveries = try_join_all((0..16).map(|_| consumer.receive())).await?;
        try_join_all(deliveries.iter().map(|delivery| delivery.ack())).await?;
    }
    sent(recorder, 34).await;
    Ok(())
}

/// Waits for a request that the client sends in the background.
async fn sent(recorder: &Recorder, expected: i32) {
    while recorder.requests(|code| code == expected).is_empty() {
        sleep(Duration::from_millis(20)).await;
    }
}

fn message(kind: &str) -> Message {
    Message::new(NAME, "body").with_property("kind", kind).expect("a valid property")
}

/// The topic, and the prefix of all other names.
const NAME: &str = "compared-rust";
