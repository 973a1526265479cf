//! Compares our consumers with Java's, at slow servers and over a saturated link. `--nocapture` prints the
//! figures.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{SocketAddr, TcpListener},
    num::NonZeroUsize,
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use rocketmq_client::{
    Client, GroupConsumer, HandlerError, Message, MessageConsumer, MessageFilter, QueuePosition,
    ReceivedMessage, ResetCheckOptions, ResetPoint, StartPosition,
};
use rocketmq_tests::{
    apache::{BrokerSpec, Cluster, ClusterSpec, Process},
    relay::{Direction, FrameFate, FrameFilter, Relay},
};
use rocketmq_transport::{FrameLimits, decode_frame};
use tokio::time::sleep;

use crate::{
    group::java_member::java_member,
    pop::basics::send,
    support::setup::{client, client_at, cluster_for_consumers, pair, proxied, start},
};

const SECOND: Duration = Duration::from_secs(1);
const PULL: i32 = 11;
const RESET: i32 = 222;

/// The path of one client to all servers.
struct Path {
    namesrv: SocketAddr,
    link: Arc<Link>,
    relays: Vec<Relay>,
}

#[derive(Debug)]
struct Link {
    /// Each server and its relay. Both addresses have the same length as text, so rewriting a route does not
    /// change its length.
    addresses: Vec<(SocketAddr, SocketAddr)>,
    bytes_per_second: Option<u32>,
    traffic: Mutex<Traffic>,
}

#[derive(Debug, Default)]
struct Traffic {
    began: Option<Instant>,
    response_bytes: usize,
    requests: BTreeMap<i32, usize>,
}

impl Path {
    /// The first of `servers` serves the routes.
    fn open(servers: &[SocketAddr], bytes_per_second: Option<u32>) -> Self {
        let free = || TcpListener::bind("127.0.0.9:0").and_then(|it| it.local_addr()).expect("a free port");
        let addresses = Vec::from_iter(servers.iter().map(|server| (*server, free())));
        let link = Arc::new(Link { addresses, bytes_per_second, traffic: Mutex::default() });
        let open = |(server, relay): &_| Relay::open_at(*relay, *server, link.clone()).expect("a free port");
        let relays = link.addresses.iter().map(open).collect();
        Self { namesrv: link.addresses[0].1, link, relays }
    }

    fn to(cluster: &Cluster, bytes_per_second: Option<u32>) -> Self {
        Self::open(&[vec![cluster.namesrv()], cluster.brokers()].concat(), bytes_per_second)
    }

    fn delayed(self, round_trip: Duration) -> Self {
        self.relays.iter().for_each(|relay| relay.set_round_trip(round_trip));
        self
    }

    fn client(&self) -> Client {
        client_at(self.namesrv)
    }

    fn java(&self, cluster: &Cluster, topic: &str) -> Process {
        let group = format!("{topic}-java");
        let arguments = [&self.namesrv.to_string(), &group, topic, "*"];
        cluster.start_java(&group, "GroupMember", &arguments).expect("Java is installed")
    }

    /// Waits for `condition`. Returns the time since the first request.
    async fn until(&self, condition: impl Fn() -> bool) -> Duration {
        wait_until(condition).await;
        self.link.traffic().began.expect("a request").elapsed()
    }
}

impl Link {
    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().expect("no panic")
    }
}

impl FrameFilter for Link {
    fn decide(&self, direction: Direction, frame: Vec<u8>) -> FrameFate {
        self.traffic().began.get_or_insert_with(Instant::now);
        if matches!(direction, Direction::Requests) {
            let request = decode_frame(&mut BytesMut::from(&frame[..]), &FrameLimits::default());
            let code = request.ok().flatten().expect("a whole frame").code().0;
            *self.traffic().requests.entry(code).or_default() += 1;
            return FrameFate::Forward(frame, Duration::ZERO);
        }
        if let Some(rate) = self.bytes_per_second {
            thread::sleep(SECOND * frame.len() as u32 / rate);
        }
        self.traffic().response_bytes += frame.len();
        let relayed = |text: String, (server, relay): &(SocketAddr, SocketAddr)| {
            text.replace(&server.to_string(), &relay.to_string())
        };
        let route = str::from_utf8(&frame[8..]).map(|it| self.addresses.iter().fold(it.to_owned(), relayed));
        let frame = route.map(|route| [&frame[..8], route.as_bytes()].concat()).unwrap_or(frame);
        FrameFate::Forward(frame, Duration::ZERO)
    }
}

/// The ids of the messages that handlers have received. Handlers fail on the body `bad`.
#[derive(Clone, Default)]
struct Handled(Arc<Mutex<Vec<String>>>);

impl Handled {
    fn of(consumer: &impl MessageConsumer) -> Self {
        let handled = Self::default();
        let ids = Arc::clone(&handled.0);
        drop(consumer.spawn(NonZeroUsize::new(16).expect("not zero"), move |message: ReceivedMessage| {
            ids.lock().expect("no panic").push(message.message_id().to_owned());
            async move { if message.body() == "bad" { Err(HandlerError::from("bad")) } else { Ok(()) } }
        }));
        handled
    }

    fn ids(&self) -> Vec<String> {
        self.0.lock().expect("no panic").clone()
    }

    fn len(&self) -> usize {
        self.0.lock().expect("no panic").len()
    }
}

async fn wait_until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < 200 * SECOND, "no progress");
        sleep(SECOND / 20).await;
    }
}

fn handled_by(java: &Process) -> usize {
    java.lines()
        .lines()
        .filter(|line| line.len() >= 32 && line.bytes().all(|it| it.is_ascii_hexdigit()))
        .count()
}

fn member(client: &Client, topic: &str) -> GroupConsumer {
    let builder = client.group_consumer(topic).subscribe(topic, MessageFilter::All);
    builder.start(QueuePosition::Earliest).build().expect("valid settings")
}

/// Sends messages that cannot be compressed.
async fn fill(cluster: &Cluster, topic: &str, messages: usize, bytes: usize) {
    let body = Bytes::from_iter((0..bytes).map(|_| fastrand::u8(..)));
    send(&client(cluster), vec![Message::new(topic, body); messages]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_crosses_a_full_link_once() {
    let (cluster, topic) = (cluster_for_consumers(), "full-link");
    cluster.create_topic(topic, 64).unwrap();
    fill(cluster, topic, 512, 100_000).await;
    let paths = [(); 3].map(|()| Path::to(cluster, Some(1_000_000)));
    let pop = paths[1].client().pop_consumer("full-link-pop", topic).start(StartPosition::Earliest).ordered();
    let consumers = (member(&paths[0].client(), topic), pop.build().unwrap());
    let (of_member, of_pop) = (Handled::of(&consumers.0), Handled::of(&consumers.1));
    let java = paths[2].java(cluster, topic);
    let times = tokio::join!(
        paths[0].until(|| of_member.len() >= 512),
        paths[1].until(|| of_pop.len() >= 512),
        paths[2].until(|| handled_by(&java) >= 512),
    );
    let bytes = paths.each_ref().map(|path| path.link.traffic().response_bytes);
    println!("a full link for a member, ordered POP and Java: {times:?}, {bytes:?} bytes");
    assert!(bytes[0].max(bytes[1]) < 53_000_000, "{bytes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_group_starts_at_a_slow_cluster() {
    let cluster = cluster_for_consumers();
    for millis in [700, 2_500] {
        let topic = &*format!("slow-start-{millis}");
        cluster.create_topic(topic, 8).unwrap();
        fill(cluster, topic, 8, 10).await;
        let paths = [(); 3].map(|()| Path::to(cluster, None).delayed(Duration::from_millis(millis)));
        let member =
            paths[0].client().group_consumer(topic).subscribe(topic, MessageFilter::All).build().unwrap();
        let pop = paths[1].client().pop_consumer(format!("{topic}-pop"), topic).build().unwrap();
        let (of_member, of_pop, java) =
            (Handled::of(&member), Handled::of(&pop), paths[2].java(cluster, topic));
        let (started, member_time, pop_time, java_time) = tokio::join!(
            async { tokio::try_join!(member.start(), pop.start()) },
            paths[0].until(|| of_member.len() > 0),
            paths[1].until(|| of_pop.len() > 0),
            paths[2].until(|| handled_by(&java) > 0),
        );
        println!(
            "the first message at {millis} ms: member {member_time:?}, POP {pop_time:?}, Java {java_time:?}"
        );
        started.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_brokers_get_one_copy_of_a_failure_and_a_join_repeats_nothing() {
    let (cluster, topic) = (&*pair().lock().await, "slow-brokers");
    cluster.create_topic(topic, 4).unwrap();
    let path = Path::to(cluster, None);
    let first = member(&path.client(), topic);
    first.start().await.unwrap();
    let (path, sender, of_first) =
        (path.delayed(Duration::from_millis(2_700)), client(cluster), Handled::of(&first));
    let bad = send(&sender, vec![Message::new(topic, "bad"); 10]).await;
    let second = member(&path.client(), topic);
    let of_second = Handled::of(&second);
    let producer = sender.producer("slow-brokers").build().unwrap();
    for _ in 0..240 {
        producer.send(Message::new(topic, "good")).await.unwrap();
        sleep(SECOND / 4).await;
    }
    let handled = || {
        [of_first.ids(), of_second.ids()].concat().into_iter().partition::<Vec<_>, _>(|id| bad.contains(id))
    };
    wait_until(|| BTreeSet::from_iter(handled().1).len() == 240).await;
    let (failures, successes) = handled();
    println!(
        "slow brokers: {} failures, {} successes, {} at the new member",
        failures.len(),
        successes.len(),
        of_second.len()
    );
    assert!(failures.len() <= 30 && successes.len() == 240 && of_second.len() > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_at_three_old_brokers_is_sent_once_to_each_for_a_java_member() {
    let brokers = ["broker-a", "broker-b", "broker-c"].map(BrokerSpec::new).into();
    let cluster = &start(ClusterSpec { version: "4.9.7".to_owned(), brokers, ..ClusterSpec::default() });
    cluster.create_topic("reset", 2).unwrap();
    let java = java_member(cluster, "reset", &["reset", "*"]);
    fill(cluster, "reset", 300, 10).await;
    wait_until(|| handled_by(&java) == 300).await;
    // Java commits every 5 s.
    sleep(11 * SECOND).await;
    let (path, options) = (Path::to(cluster, None), ResetCheckOptions::default());
    let outcomes =
        path.client().admin().reset_and_check("reset", "reset", ResetPoint::Earliest, &options).await;
    assert!(outcomes.unwrap().into_iter().all(|it| it.result.unwrap().not_followed().next().is_none()));
    sleep(25 * SECOND).await;
    println!("a reset: Java has handled {}", handled_by(&java));
    assert_eq!(path.link.traffic().requests[&RESET], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_with_raised_marks_gets_no_pull_twice() {
    let cluster = cluster_for_consumers();
    cluster.create_typed_topic("raised-quiet", 128, "NORMAL").unwrap();
    cluster.create_typed_topic("raised-long", 4, "NORMAL").unwrap();
    let marks = [
        ("com.rocketmq.remoting.write.buffer.high.water.mark", "67108864"),
        ("com.rocketmq.remoting.write.buffer.low.water.mark", "33554432"),
    ];
    let proxy = cluster.start_proxy_with(&marks).unwrap();
    let paths = [None, Some(2_500_000)].map(|rate| Path::open(&[proxy.address()], rate));
    let quiet = member(&paths[0].client(), "raised-quiet");
    let _handled = Handled::of(&quiet);
    sleep(15 * SECOND).await;
    paths[0].link.traffic().requests.clear();
    for _ in 0..30 {
        fill(cluster, "raised-quiet", 1, 70_000).await;
        sleep(SECOND).await;
    }
    let requests = paths[0].link.traffic().requests.clone();
    fill(cluster, "raised-long", 12, 3_000_000).await;
    let long = member(&paths[1].client(), "raised-long");
    let handled = Handled::of(&long);
    wait_until(|| handled.len() == 12).await;
    sleep(5 * SECOND).await;
    let bytes = paths[1].link.traffic().response_bytes;
    println!("raised marks: {requests:?} in 30 s, {bytes} bytes for 36 MB");
    assert!(requests[&PULL] < 400 && bytes < 37_000_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_at_a_proxy_that_drops_responses_does_not_stall_another_group() {
    let (cluster, proxy) = proxied();
    cluster.create_typed_topic("shared-busy", 8, "NORMAL").unwrap();
    cluster.create_typed_topic("shared-quiet", 8, "NORMAL").unwrap();
    fill(cluster, "shared-busy", 800, 100_000).await;
    let path = Path::open(&[proxy], Some(5_000_000));
    let (receiver, producer) = (path.client(), client(cluster).producer("shared").build().unwrap());
    let (busy, quiet) = (member(&receiver, "shared-busy"), member(&receiver, "shared-quiet"));
    quiet.start().await.unwrap();
    let (of_busy, of_quiet, mut longest) = (Handled::of(&busy), Handled::of(&quiet), Duration::ZERO);
    while of_busy.len() < 800 {
        let (before, began) = (of_quiet.len(), Instant::now());
        producer.send(Message::new("shared-quiet", "mail")).await.unwrap();
        wait_until(|| of_quiet.len() > before).await;
        longest = longest.max(began.elapsed());
    }
    println!("default marks: the longest of {} waits {longest:?}, {:?}", of_quiet.len(), path.link.traffic());
    assert!(longest < 9 * SECOND);
}
