//! The application. Its loop is open: each call begins at its time, whatever has become of earlier ones.

use std::{sync::Arc, time::Duration};

use rocketmq_client::{
    Attempt, AutoBatch, Client, ClientBuilder, Message, MessageQueue, PendingSend, Producer, QueuePosition,
    ReceivedMessage, ReplyOptions, RequestError, SendError, SendOptions,
};
use tokio::time::{Instant, sleep_until};

use super::{
    records::{Call, is_paused},
    schedule::{BODY_BYTES, Kind, Schedule},
};
use crate::support::{
    group_brokers::{MESSAGE, body_of},
    group_network::{member, receive, started},
    network::MS,
};

/// The queues of `orders` at each broker.
pub(super) const QUEUES: u32 = 2;
/// The sharding keys, which calls use in turn. Successive letters have successive hashes, so twelve load the queues of one to
/// three brokers equally.
pub(super) const KEYS: usize = 12;

/// Makes the calls of `schedule` with `client`. Replies go to `requester`.
pub(super) async fn run(schedule: Schedule, client: ClientBuilder, requester: ClientBuilder) -> Vec<Call> {
    let start = Instant::now();
    let client = client.build().expect("valid settings");
    let mut producer = client.producer("shop").timeout(schedule.timeout);
    if schedule.kind == Kind::AutoBatch {
        producer = producer.auto_batch(AutoBatch::default());
    }
    let requester = match schedule.kind {
        Kind::Reply => Some(Requester::start(&schedule, &requester.build().expect("valid settings")).await),
        _ => None,
    };
    let producer = producer.build().expect("valid settings");
    let load = Arc::new(Load { kind: schedule.kind, producer, requester, start });
    let mut tasks = Vec::new();
    for (number, time) in schedule.call_times().into_iter().enumerate() {
        sleep_until(start + time).await;
        tasks.push(tokio::spawn(Arc::clone(&load).call(number)));
    }
    let mut calls = Vec::new();
    for task in tasks {
        calls.push(task.await.expect("no call panics"));
    }
    calls
}

struct Load {
    kind: Kind,
    producer: Producer,
    requester: Option<Requester>,
    start: Instant,
}

impl Load {
    async fn call(self: Arc<Self>, number: usize) -> Call {
        let called = self.start.elapsed();
        let mut began = called;
        let result = self.send(number, &mut began).await;
        Call { number, called, began, ended: self.start.elapsed(), result, requests: Vec::new() }
    }

    /// Returns the attempts of the receipt. Moves `began` if the timeout begins later than the call.
    async fn send(&self, number: usize, began: &mut Duration) -> Result<Vec<Attempt>, SendError> {
        let producer = &self.producer;
        let message = message(self.kind, number);
        let options = SendOptions::default();
        Ok(match self.kind {
            Kind::Send | Kind::AutoBatch => producer.send(message).await?.attempts().to_vec(),
            Kind::Submit | Kind::SubmitWithKeys => {
                let pending = submit_and_resume(producer, message).await?;
                *began = self.start.elapsed();
                pending.await?.attempts().to_vec()
            }
            Kind::SendBatch => {
                let messages = vec![message; self.kind.messages_per_call() as usize];
                producer.send_batch(&messages, options).await?.attempts().to_vec()
            }
            Kind::Transaction => {
                let transaction = producer.begin_transaction(message, options).await?;
                let attempts = transaction.receipt().attempts().to_vec();
                // The commit loads the link, but is no part of the send.
                tokio::spawn(transaction.commit());
                attempts
            }
            // Nobody replies, because only a request without a reply shows its receipt.
            Kind::Request => match producer.request(message, options).await {
                Err(RequestError::NoReply(request)) => request.receipt().attempts().to_vec(),
                Err(RequestError::Send(error)) => return Err(error),
                reply => panic!("nobody has sent {reply:?}"),
            },
            Kind::Reply => {
                let requests = &self.requester.as_ref().expect("replies have a requester").requests;
                let request = &requests[number % requests.len()];
                let mut options = ReplyOptions::default();
                options.properties.push((MESSAGE.into(), number.to_string()));
                producer.reply_with(request, body_of(BODY_BYTES as usize), options).await?.attempts().to_vec()
            }
        })
    }
}

/// Resumes the key whenever `submit` refuses it, also after a wait for room. Otherwise one failure would fail all later calls.
async fn submit_and_resume(producer: &Producer, message: Message) -> Result<PendingSend, SendError> {
    loop {
        match producer.submit(message.clone()).await {
            Err(error) if is_paused(&error) => producer.resume_all_keys(),
            submitted => return submitted,
        }
    }
}

/// Another client, to which brokers pass the replies on.
struct Requester {
    /// Keeps the client registered.
    _producer: Producer,
    /// One from each broker, since a reply goes to the broker of its request first.
    requests: Vec<ReceivedMessage>,
}

impl Requester {
    async fn start(schedule: &Schedule, client: &Client) -> Self {
        let producer = client.producer("asker").timeout(100 * MS).build().expect("valid settings");
        let consumer = started(member(client).start(QueuePosition::Earliest)).await;
        let mut requests = Vec::new();
        for broker in schedule.broker_names() {
            let mut options = SendOptions::default();
            options.queue = Some(MessageQueue::new("orders", *broker, 0));
            producer.request(message(Kind::Request, 0), options).await.expect_err("nobody replies yet");
            let delivery = receive(&consumer).await;
            requests.push(ReceivedMessage::clone(&delivery));
            delivery.ack();
        }
        Self { _producer: producer, requests }
    }
}

fn message(kind: Kind, number: usize) -> Message {
    let body = body_of((BODY_BYTES / kind.messages_per_call()) as usize);
    let message =
        Message::new("orders", body).with_property(MESSAGE, number.to_string()).expect("a valid property");
    if kind != Kind::SubmitWithKeys {
        return message;
    }
    let key = char::from(b'a' + (number % KEYS) as u8);
    message.with_sharding_key(key.to_string()).expect("a valid key")
}
