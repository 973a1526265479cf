//! One scenario for several kinds of consumer, each with a topic and a group of its own.

use std::{collections::BTreeSet, net::SocketAddr, panic::AssertUnwindSafe, time::Duration};

use futures_util::{FutureExt, future::join_all};
use rocketmq_client::{Client, Message, MessageFilter, MessageQueue, Offsets, SendOptions};
use rocketmq_tests::{any_consumer::AnyConsumer, apache::Cluster};
use rocketmq_transport::Certainty;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    pop::basics::PATIENCE,
    support::setup::{BUDGET, RESTART, client_at},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Group,
    Pull,
    Pop,
}

impl Kind {
    pub(crate) const ALL: &[Self] = &[Self::Group, Self::Pull, Self::Pop];
    /// Those that pull at an offset and commit it. With POP, the broker does both.
    pub(crate) const PULLING: &[Self] = &[Self::Group, Self::Pull];
}

/// A kind of consumer, with its topic and group.
#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) kind: Kind,
    /// The name of both the topic and the group.
    pub(crate) name: String,
    namesrv: SocketAddr,
}

/// Creates a topic for each of `kinds`, with `queues` queues at each broker.
pub(crate) fn cases(cluster: &Cluster, name: &str, queues: u32, kinds: &[Kind]) -> Vec<Case> {
    let create = |&kind| {
        let case = Case::new(cluster, name, kind);
        cluster.create_topic(&case.name, queues).expect("running brokers");
        case
    };
    kinds.iter().map(create).collect()
}

/// Runs `step` for all items at the same time. A panic is passed on when all have ended, so that it hides no
/// other.
pub(crate) async fn for_all<I, T>(items: impl IntoIterator<Item = I>, step: impl AsyncFn(I) -> T) -> Vec<T> {
    let results = join_all(items.into_iter().map(|item| AssertUnwindSafe(step(item)).catch_unwind())).await;
    // The output of the other items follows a panic, and CI may show only the end. So the messages are
    // repeated.
    let panics = results.iter().filter_map(|result| result.as_ref().err());
    let messages = Vec::from_iter(panics.map(|panic| match panic.downcast_ref::<String>() {
        Some(message) => message.as_str(),
        None => panic.downcast_ref::<&str>().copied().unwrap_or("a panic without a message"),
    }));
    assert!(messages.is_empty(), "{}", messages.join("\n"));
    results.into_iter().flatten().collect()
}

/// Panics if `what` does not happen within the time of a broker's restart.
pub(crate) async fn wait_until(what: &str, is_reached: impl AsyncFn() -> bool) {
    let reached = async {
        while !is_reached().await {
            sleep(10 * PAUSE).await;
        }
    };
    timeout(RESTART, reached).await.expect(what);
}

impl Case {
    /// It creates no topic.
    pub(crate) fn new(cluster: &Cluster, name: &str, kind: Kind) -> Self {
        Self { kind, name: format!("{name}-{kind:?}"), namesrv: cluster.namesrv() }
    }

    /// A new client, which has no outdated route.
    pub(crate) fn client(&self) -> Client {
        client_at(self.namesrv)
    }

    /// A consumer with default settings, so a new group begins at `Earliest`.
    pub(crate) fn consumer(&self, client: &Client) -> AnyConsumer {
        self.filtered(client, MessageFilter::All)
    }

    /// A consumer whose new group begins at `Latest`.
    pub(crate) fn at_latest(&self, client: &Client) -> AnyConsumer {
        let (name, start) = (&*self.name, rocketmq_client::QueuePosition::Latest);
        let built = match self.kind {
            Kind::Group => {
                let member = client.group_consumer(name).subscribe(name, MessageFilter::All);
                member.start(start).build().map(AnyConsumer::Group)
            }
            Kind::Pull => client.pull_consumer(name, name).start(start).build().map(AnyConsumer::Pull),
            Kind::Pop => {
                let consumer = client.pop_consumer(name, name).ack_timeout(BUDGET);
                consumer.start(rocketmq_client::StartPosition::Latest).build().map(AnyConsumer::Pop)
            }
        };
        built.expect("the settings are valid")
    }

    pub(crate) fn filtered(&self, client: &Client, filter: MessageFilter) -> AnyConsumer {
        let name = &*self.name;
        let built = match self.kind {
            Kind::Group => {
                client.group_consumer(name).subscribe(name, filter).build().map(AnyConsumer::Group)
            }
            Kind::Pull => client.pull_consumer(name, name).filter(filter).build().map(AnyConsumer::Pull),
            Kind::Pop => client
                .pop_consumer(name, name)
                .filter(filter)
                .ack_timeout(BUDGET)
                .build()
                .map(AnyConsumer::Pop),
        };
        built.expect("the settings are valid")
    }

    pub(crate) fn offsets(&self) -> Offsets {
        self.client().offsets().timeout(BUDGET)
    }

    pub(crate) async fn queues(&self) -> Vec<MessageQueue> {
        self.offsets().queues(&self.name).await.expect("the topic exists")
    }

    /// The committed offset of each queue.
    pub(crate) async fn committed(&self) -> Vec<Option<i64>> {
        let committed = self.offsets().committed(&self.name, self.queues().await).await;
        committed.into_complete().expect("running brokers").into_iter().map(|(_, offset)| offset).collect()
    }

    /// Sends `each` messages to every queue. Returns their ids once the ends of the queues count them.
    pub(crate) async fn send(&self, each: usize) -> BTreeSet<String> {
        self.send_to(&self.client(), &self.queues().await, each).await
    }

    /// The same for `queues`. It waits until the route of `client` has their masters.
    pub(crate) async fn send_to(
        &self,
        client: &Client,
        queues: &[MessageQueue],
        each: usize,
    ) -> BTreeSet<String> {
        let producer = client.producer("apache-suite").timeout(BUDGET).build().expect("valid settings");
        let (offsets, mut ids) = (client.offsets().timeout(BUDGET), BTreeSet::new());
        let send = async {
            for queue in queues {
                let (mut options, mut end, all) = (SendOptions::default(), 0, ids.len() + each);
                options.queue = Some(queue.clone());
                while ids.len() < all {
                    match producer.send_with(Message::new(&*self.name, "body"), options.clone()).await {
                        Ok(receipt) => {
                            end = receipt.queue_offset() + 1;
                            ids.insert(receipt.message_id().to_owned());
                        }
                        Err(error) if error.certainty() == Certainty::NotSent => sleep(PAUSE).await,
                        Err(error) => panic!("{error}"),
                    }
                }
                while offsets.latest([queue.clone()]).await.into_complete().expect("a running broker")[0].1
                    < end
                {
                    sleep(PAUSE).await;
                }
            }
        };
        timeout(PATIENCE, send).await.expect("messages that are stored in time");
        ids
    }

    /// Receives until `consumer` has got all of `sent`, and panics if some are missing. Returns how many
    /// others have come meanwhile.
    pub(crate) async fn receive_all(&self, consumer: &AnyConsumer, sent: &BTreeSet<String>) -> usize {
        let (name, deadline) = (&self.name, Instant::now() + PATIENCE);
        let (mut missing, mut others) = (sent.clone(), 0);
        while !missing.is_empty() {
            let Ok(received) = timeout_at(deadline, consumer.receive_and_ack()).await else {
                panic!("{name}: {} of {} are missing: {:?}", missing.len(), sent.len(), consumer.status())
            };
            let message = received.unwrap_or_else(|error| panic!("{name}: {error}"));
            missing.remove(message.message_id());
            others += usize::from(!sent.contains(message.message_id()));
        }
        others
    }

    /// Starts `consumer`, and tries again after an error that may pass.
    pub(crate) async fn started(&self, consumer: AnyConsumer) -> AnyConsumer {
        let began = Instant::now();
        while let Err(error) = consumer.start().await {
            assert!(!error.is_permanent() && began.elapsed() < PATIENCE, "{}: {error}", self.name);
            sleep(PAUSE).await;
        }
        consumer
    }
}

const PAUSE: Duration = Duration::from_millis(20);
