//! How a consumer diagnoses its bottleneck. Each cause is injected, and must be the only one reported.

use std::{
    io,
    num::NonZeroU32,
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{
    Bottleneck, Client, ConsumerLoad, GroupDelivery, HandlerError, QueuePosition, ReceivedMessage,
    StartPosition,
};
use rocketmq_tests::any_consumer::AnyConsumer;
use rocketmq_transport::test_support::LogSink;
use tokio::{task::JoinSet, time::sleep};
use tracing::Level;

use crate::support::{
    group_brokers::PullResponses,
    group_network::{Cluster, Fault, GROUP, Host, Order, member, run, started, within},
    network::{MS, POP, PULL, lock},
    sweep,
    values::{MINUTE, SECOND, count, queue},
    wall_clock::PausedWallClock,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Group,
    Pull,
    Pop,
}

const KINDS: [Kind; 3] = [Kind::Group, Kind::Pull, Kind::Pop];

/// What the producers and the handler do.
#[derive(Clone, Copy, Debug)]
struct Script {
    per_second: u32,
    /// Whether every other message of queue 0 has the same key.
    has_hot_key: bool,
    time: Duration,
    fails: bool,
    /// The message of queue 0 at this offset hangs, or else fails.
    bad: Option<(i64, bool)>,
}

const HEALTHY: Script =
    Script { per_second: 20, has_hot_key: false, time: Duration::from_millis(20), fails: false, bad: None };

/// One consumer of four queues.
struct Service {
    cluster: Cluster,
    host: Host,
    client: Client,
    consumer: AnyConsumer,
    is_ordered: bool,
    script: Arc<Mutex<Script>>,
    _traffic: JoinSet<()>,
    _wall_clock: PausedWallClock,
}

impl Service {
    /// The consumer receives nothing yet.
    fn new(kind: Kind, order: Order, stored: usize) -> Self {
        let wall_clock = PausedWallClock::enter();
        let cluster = Cluster::with(4, stored);
        cluster.brokers().responses = PullResponses::Apache;
        cluster.brokers().allows_skips = true;
        let host = cluster.distant_host();
        host.path().keeps_no_history = true;
        let client = host.client().build().expect("valid settings");
        let is_ordered = !matches!(order, Order::Concurrent);
        let pull = || client.pull_consumer(GROUP, "orders").start(QueuePosition::Earliest);
        let pop = || {
            client
                .pop_consumer(GROUP, "orders")
                .start(StartPosition::Earliest)
                .retry_delays([SECOND])
                .max_attempts(1_000)
        };
        let consumer = match kind {
            Kind::Group => {
                order.of(member(&client).start(QueuePosition::Earliest)).build().map(AnyConsumer::Group)
            }
            Kind::Pull => if is_ordered { pull().ordered() } else { pull() }.build().map(AnyConsumer::Pull),
            Kind::Pop => if is_ordered { pop().ordered() } else { pop() }.build().map(AnyConsumer::Pop),
        };
        let script = Arc::new(Mutex::new(HEALTHY));
        let mut traffic = JoinSet::new();
        traffic.spawn(produce(cluster.clone(), Arc::clone(&script)));
        Self {
            cluster,
            host,
            client,
            consumer: consumer.expect("valid settings"),
            is_ordered,
            script,
            _traffic: traffic,
            _wall_clock: wall_clock,
        }
    }

    fn running(kind: Kind, order: Order, stored: usize) -> Self {
        let service = Self::new(kind, order, stored);
        let script = Arc::clone(&service.script);
        let handler = move |message| handle(message, Arc::clone(&script));
        drop(match &service.consumer {
            AnyConsumer::Group(consumer) => consumer.spawn(count(16), handler),
            AnyConsumer::Pull(consumer) => consumer.spawn(count(16), handler),
            AnyConsumer::Pop(consumer) => consumer.spawn(count(16), handler),
        });
        service
    }

    fn load(&self) -> ConsumerLoad {
        self.consumer.status().load
    }

    /// Replaces the injected cause with `cause`.
    fn plant(&self, cause: Bottleneck) {
        let next_offset = self.cluster.brokers().queue(&queue(0)).records.len() as i64;
        *lock(&self.script) = match cause {
            Bottleneck::Handlers => Script { time: 1_300 * MS, ..HEALTHY },
            Bottleneck::QueueOrder => Script { time: 400 * MS, ..HEALTHY },
            Bottleneck::Key => Script { time: 600 * MS, has_hot_key: true, ..HEALTHY },
            Bottleneck::Message => Script { bad: Some((next_offset, true)), ..HEALTHY },
            Bottleneck::Failures => Script { fails: true, ..HEALTHY },
            _ => HEALTHY,
        };
        // With a handler for each queue, their order would be the limit.
        self.consumer.set_concurrency(count(if cause == Bottleneck::Handlers && self.is_ordered {
            2
        } else {
            16
        }));
        self.consumer.set_max_rate(NonZeroU32::new(5).filter(|_| cause == Bottleneck::RateLimit));
        self.consumer.set_all_paused(cause == Bottleneck::Pause);
        self.host.heal();
        if cause == Bottleneck::Broker {
            [PULL, POP].into_iter().for_each(|code| self.host.fail(code, Fault::Refuse(2, "system busy")));
        }
    }

    /// Checks that the consumer eventually reports `cause`, and no other cause afterwards.
    async fn expect(&self, cause: Bottleneck) -> ConsumerLoad {
        sleep(MINUTE).await;
        assert_stays(cause, || self.load()).await;
        self.load()
    }

    async fn end(self) {
        self.plant(Bottleneck::Nothing);
        self.client.shutdown(SECOND).await;
    }
}

async fn assert_stays(cause: Bottleneck, load: impl Fn() -> ConsumerLoad) {
    for second in 0..40 {
        assert_eq!(load().bottleneck, cause, "after {second} s: {:?}", load());
        sleep(SECOND).await;
    }
}

async fn produce(cluster: Cluster, script: Arc<Mutex<Script>>) {
    for number in 0..u32::MAX {
        let Script { per_second, has_hot_key, .. } = *lock(&script);
        if per_second > 0 {
            let key =
                if has_hot_key && number % 8 == 0 { "secret-key".to_owned() } else { number.to_string() };
            cluster.brokers().send(&queue(number % 4), key);
        }
        sleep(SECOND / per_second.max(1)).await;
    }
}

async fn handle(message: ReceivedMessage, script: Arc<Mutex<Script>>) -> Result<(), HandlerError> {
    let is_bad =
        |hangs| *message.queue() == queue(0) && lock(&script).bad == Some((message.queue_offset(), hangs));
    while is_bad(true) {
        sleep(SECOND).await;
    }
    let Script { time, fails, .. } = *lock(&script);
    sleep(time).await;
    if fails || is_bad(false) { Err(io::Error::other("no stock").into()) } else { Ok(()) }
}

/// The causes of the lines about a growing lag.
fn warned_causes(log: &LogSink) -> Vec<String> {
    log.with_message("a consumer falls behind").iter().map(|line| line.fields["cause"].clone()).collect()
}

/// Each cause directly follows the one before it.
async fn check_causes(kind: Kind, order: Order, own: &[Bottleneck]) {
    use Bottleneck::*;
    let (log, service) = (LogSink::install(), Service::running(kind, order, 0));
    assert_eq!(service.load().bottleneck, Unknown);
    service.expect(Nothing).await;
    assert!(log.lines().iter().all(|line| line.level > Level::WARN), "{:?}", log.lines());
    for &cause in sweep::cases(own.iter().chain(&[Handlers, RateLimit, Pause, Broker])) {
        service.plant(cause);
        let load = service.expect(cause).await;
        // An ordered POP consumer measures its lag only after it has reported the hung message.
        assert!(within(30 * SECOND, || service.load().is_falling_behind).await, "{load:?}");
        assert_eq!(warned_causes(&log).last().map(|it| it.trim_matches('"')), Some(cause.as_str()));
        let named = load.message.as_ref().map(|message| message.queue.id());
        assert_eq!(named.is_some(), own.contains(&cause), "{load:?}");
        assert!(!matches!(cause, Key | Message) || named == Some(0), "{load:?}");
    }
    service.plant(Nothing);
    assert!(within(5 * MINUTE, || service.load().bottleneck == Nothing).await);
    assert_stays(Nothing, || service.load()).await;
    assert!(warned_causes(&log).len() <= 2 * (own.len() + 4), "{:?}", warned_causes(&log));
    assert_eq!(log.with_message("a consumer has caught up").len(), 1);
    assert!(!format!("{:?}", log.lines()).contains("secret-key"));
    service.plant(Failures);
    service.expect(Failures).await;
    service.end().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_names_each_cause() {
    check_causes(Kind::Group, Order::Concurrent, &[Bottleneck::Message]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_member_names_each_cause() {
    check_causes(Kind::Group, Order::ByQueue, &[Bottleneck::Message, Bottleneck::QueueOrder]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_in_order_by_key_names_each_cause() {
    check_causes(Kind::Group, Order::ByKey, &[Bottleneck::Message, Bottleneck::Key]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_pull_consumer_names_each_cause() {
    check_causes(Kind::Pull, Order::Concurrent, &[Bottleneck::Message]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_pull_consumer_names_each_cause() {
    check_causes(Kind::Pull, Order::ByQueue, &[Bottleneck::Message, Bottleneck::QueueOrder]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_pop_consumer_names_each_cause() {
    check_causes(Kind::Pop, Order::Concurrent, &[]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_ordered_pop_consumer_names_each_cause() {
    check_causes(Kind::Pop, Order::ByQueue, &[Bottleneck::Message, Bottleneck::QueueOrder]).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn slow_handlers_get_one_line_with_the_number_that_is_needed() {
    for kind in sweep::cases(KINDS) {
        let (log, service) = (LogSink::install(), Service::running(kind, Order::Concurrent, 0));
        service.plant(Bottleneck::Handlers);
        sleep(3 * MINUTE).await;
        let text = service.load().to_string();
        let needed = text
            .strip_prefix("16 of 16 handlers busy, 1.3 s each: about ")
            .and_then(|it| it.split(' ').next());
        assert!(matches!(needed.map(str::parse), Some(Ok(23..=29))), "{kind:?}: {text}");
        assert_eq!(warned_causes(&log).len(), 1, "{kind:?}");
        service.end().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn one_message_that_keeps_failing_is_not_taken_for_failing_handlers() {
    for kind in KINDS {
        let service = Service::running(kind, Order::ByQueue, 1);
        *lock(&service.script) = Script { per_second: 0, bad: Some((0, false)), ..HEALTHY };
        let load = service.expect(Bottleneck::Message).await;
        assert_eq!(load.message.map(|it| (it.queue, it.offset)), Some((queue(0), 0)), "{kind:?}");
        service.end().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_application_that_stops_receiving_is_the_cause() {
    for kind in sweep::cases(KINDS) {
        let service = Service::new(kind, Order::Concurrent, 1);
        service.consumer.receive_and_ack().await.unwrap();
        assert!(service.expect(Bottleneck::Application).await.is_falling_behind, "{kind:?}");
        let receive = async { while service.consumer.receive_and_ack().await.is_ok() {} };
        tokio::select! {
            () = receive => panic!("{kind:?} has failed"),
            _ = service.expect(Bottleneck::Nothing) => {}
        }
        service.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_backlog_behind_a_slow_link_is_the_fault_of_the_link() {
    for kind in sweep::cases(KINDS) {
        let service = Service::running(kind, Order::Concurrent, 40);
        *lock(&service.script) = Script { per_second: 0, time: Duration::ZERO, ..HEALTHY };
        sleep(5 * SECOND).await;
        service.host.path().latency = SECOND;
        service.cluster.fill(&queue(0), 12_000);
        sleep(20 * SECOND).await;
        assert_eq!(service.load().bottleneck, Bottleneck::Broker, "{kind:?}: {:?}", service.load());
        service.end().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_consumer_that_is_idle_busy_or_catching_up_stays_silent() {
    let busy = Script { time: 700 * MS, ..HEALTHY };
    for (kind, (stored, script)) in KINDS.into_iter().flat_map(|kind| {
        [(0, Script { per_second: 0, ..HEALTHY }), (0, busy), (250, busy)].map(|load| (kind, load))
    }) {
        let (log, service) = (LogSink::install(), Service::running(kind, Order::Concurrent, stored));
        *lock(&service.script) = script;
        sleep(MINUTE).await;
        let expected = if stored > 0 { Bottleneck::Handlers } else { Bottleneck::Nothing };
        assert_eq!(service.load().bottleneck, expected, "{kind:?}: {:?}", service.load());
        if script.per_second > 0 {
            service.cluster.fill(&queue(1), 300);
        }
        assert!(
            !within(2 * MINUTE, || service.load().is_falling_behind).await,
            "{kind:?}: {:?}",
            service.load()
        );
        assert!(log.lines().iter().all(|line| line.level > Level::WARN), "{:?}", log.lines());
        service.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_names_a_hook_until_it_succeeds() {
    let (cluster, is_down) = (Cluster::with(2, 1), Arc::new(Mutex::new(true)));
    let database = Arc::clone(&is_down);
    let choose = move |_| std::future::ready(if *lock(&database) { Err("no database") } else { Ok(None) });
    let member = cluster.member().choose_start(choose).build().unwrap();
    let _run = run(&member, async |_| Ok(()));
    sleep(20 * SECOND).await;
    assert_stays(Bottleneck::Hook, || member.status().load).await;
    *lock(&is_down) = false;
    sleep(30 * SECOND).await;
    assert_stays(Bottleneck::Nothing, || member.status().load).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn both_members_name_a_hand_over_that_lasts() {
    let cluster = Cluster::with(2, 1);
    let builder = || cluster.member().ordered().start(QueuePosition::Earliest).handover_timeout(30 * SECOND);
    let first = started(builder()).await;
    let held = [first.receive().await.unwrap(), first.receive().await.unwrap()];
    let second = started(builder()).await;
    sleep(20 * SECOND).await;
    assert_eq!([&first, &second].map(|it| it.status().load.bottleneck), [Bottleneck::HandOver; 2]);
    held.into_iter().for_each(GroupDelivery::ack);
    sleep(30 * SECOND).await;
    assert_stays(Bottleneck::Nothing, || second.status().load).await;
}
