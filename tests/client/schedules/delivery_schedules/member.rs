//! A process with one consumer of any kind.

use std::sync::Arc;

use rocketmq_client::{
    Client, Consumer, GroupConsumer, MessageConsumer, MessageQueue, PullConsumer, QueuePosition,
    ReceiveError, ReceivedMessage, StartPosition,
};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::sleep,
};

use super::{
    application::Application,
    judge::Violation,
    schedule::{Defect, Kind},
};
use crate::{
    consumers::neighbours::count,
    pull::scripted::SECOND,
    support::{
        group_network::{GROUP, Host, member},
        network::MS,
    },
};

/// Few enough for a backlog to fill the buffer.
pub(super) const SMALL_BUFFER: usize = 32;

pub(super) struct Member {
    pub(super) number: usize,
    pub(super) host: Host,
    pub(super) client: Client,
    consumer: AnyConsumer,
    task: AbortHandle,
}

impl Member {
    /// Calls `start` until a call of any member has succeeded, which `has_started` tells. Then consumes.
    pub(super) fn spawn(
        number: usize,
        host: Host,
        buffered: usize,
        application: Arc<Application>,
        has_started: watch::Sender<bool>,
    ) -> Self {
        let client = host.client().build().expect("valid settings");
        let consumer = AnyConsumer::new(&client, buffered, &application);
        let running = consumer.clone();
        let task = tokio::spawn(async move {
            while !*has_started.borrow() {
                let result = running.start().await;
                application.judge().note(format!("m{number} starts: {result:?}"));
                match result {
                    Ok(()) => _ = has_started.send_replace(true),
                    Err(_) => sleep(SECOND).await,
                }
            }
            match running.run(number, &application).await {
                Ok(()) | Err(ReceiveError::Closed) => {}
                Err(error) => {
                    application.judge().report(Violation::NoProgress, format!("m{number} ends: {error}"))
                }
            }
        });
        Self { number, host, client, consumer, task: task.abort_handle() }
    }

    /// Shuts the consumer down, and exits.
    pub(super) async fn leave(self) {
        match &self.consumer {
            AnyConsumer::Group(consumer) => _ = consumer.shutdown(10 * SECOND).await,
            AnyConsumer::Pull(consumer) => _ = consumer.shutdown(10 * SECOND).await,
            AnyConsumer::Pop(consumer) => _ = consumer.shutdown(10 * SECOND).await,
        }
        self.crash();
    }

    pub(super) fn crash(self) {
        self.host.crash();
        self.task.abort();
    }

    /// Has no effect on a POP consumer.
    pub(super) fn set_paused(&self, queue: &MessageQueue, is_paused: bool) {
        match (&self.consumer, [queue.clone()], is_paused) {
            (AnyConsumer::Group(consumer), queues, true) => consumer.pause(queues),
            (AnyConsumer::Group(consumer), queues, false) => consumer.resume(queues),
            (AnyConsumer::Pull(consumer), queues, true) => consumer.pause(queues),
            (AnyConsumer::Pull(consumer), queues, false) => consumer.resume(queues),
            (AnyConsumer::Pop(_), ..) => {}
        }
    }
}

#[derive(Clone)]
enum AnyConsumer {
    Group(GroupConsumer),
    Pull(PullConsumer),
    Pop(Consumer),
}

impl AnyConsumer {
    fn new(client: &Client, buffered: usize, application: &Application) -> Self {
        let (position, pop_position) = match application.defect {
            Some(Defect::StartAtEarliest) => (QueuePosition::Earliest, StartPosition::Earliest),
            _ => (QueuePosition::Latest, StartPosition::Latest),
        };
        let group = member(client).start(position).max_buffered(buffered);
        let pull = client.pull_consumer(GROUP, "orders").start(position).max_buffered(buffered);
        let pop = client.consumer(GROUP, "orders").start(pop_position).max_buffered(buffered);
        let pop = pop.invisible_time(10 * SECOND).retry_delays([SECOND]);
        let built = match application.kind {
            Kind::Group => group.max_attempts(3).build().map(Self::Group),
            Kind::OrderedGroup => group.ordered().build().map(Self::Group),
            Kind::Pull => pull.build().map(Self::Pull),
            Kind::Pop => pop.max_attempts(3).build().map(Self::Pop),
        };
        built.expect("valid settings")
    }

    async fn start(&self) -> Result<(), ReceiveError> {
        match self {
            Self::Group(consumer) => consumer.start().await,
            Self::Pull(consumer) => consumer.start().await,
            Self::Pop(consumer) => consumer.start().await,
        }
    }

    async fn run(&self, member: usize, application: &Arc<Application>) -> Result<(), ReceiveError> {
        match self {
            Self::Group(consumer) => run_handlers(consumer, member, application).await,
            Self::Pull(consumer)
                if application.has_batches || application.defect == Some(Defect::OneHandler) =>
            {
                run_handlers(consumer, member, application).await
            }
            Self::Pull(consumer) => run_pull(consumer, member, application).await,
            Self::Pop(consumer) => run_handlers(consumer, member, application).await,
        }
    }
}

async fn run_handlers(
    consumer: &impl MessageConsumer,
    member: usize,
    application: &Arc<Application>,
) -> Result<(), ReceiveError> {
    let concurrency = count(if application.defect == Some(Defect::OneHandler) { 1 } else { 4 });
    let handler = |batch: Vec<ReceivedMessage>| {
        let messages = batch.iter().map(|received| application.receive(member, received)).collect();
        application.clone().process(member, messages)
    };
    if application.has_batches {
        consumer.run_batches(concurrency, count(8), 50 * MS, handler).await.map(drop)
    } else {
        consumer.run(concurrency, |received| handler(vec![received])).await.map(drop)
    }
}

/// Keeps a failed message, and repeats it until it succeeds.
async fn run_pull(
    consumer: &PullConsumer,
    member: usize,
    application: &Arc<Application>,
) -> Result<(), ReceiveError> {
    let mut tasks = JoinSet::new();
    loop {
        application.unblocked().await;
        let (pulled, application) = (consumer.receive().await?, application.clone());
        let message = application.receive(member, pulled.message());
        tasks.spawn(async move {
            while application.clone().process(member, vec![message]).await.is_err() {
                sleep(SECOND).await;
            }
            pulled.ack();
        });
    }
}
