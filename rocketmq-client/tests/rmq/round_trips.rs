//! The sequential round trips of commands, at a usual size with one broker and at a large size with several.

use std::{
    fs,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use rocketmq_client::{
    BrokerSelection, Client, EmbeddedBroker, GroupOptions, Message, MessageQueue, SendOptions,
};
use serde_json::{Value, json};

use crate::{
    fixtures::file_in,
    lockstep::{Cost, count},
    process::PATIENCE,
    sweep,
};

struct Cluster {
    broker: EmbeddedBroker,
    client: Client,
}

/// The limits that commands have exceeded. A test fails only at its end, so that it prints all counts.
#[derive(Default)]
struct Costs(Vec<String>);

impl Cluster {
    /// Each of the `brokers` has the topic `t` with `queues`, and the group `g`.
    async fn start(brokers: usize, queues: u32) -> Self {
        let broker = EmbeddedBroker::builder().brokers(brokers).topic("t", queues);
        let broker = broker.delay_levels([Duration::from_secs(3600)]).start().await.expect("a free port");
        let client = Client::builder().namesrv(broker.namesrv().as_str()).build().expect("valid settings");
        let cluster = Self { broker, client };
        cluster.create_group("g").await;
        cluster
    }

    async fn create_group(&self, name: &str) {
        let admin = self.client.admin().timeout(PATIENCE);
        let outcomes = admin.create_group(name, GroupOptions::default(), &BrokerSelection::All).await;
        assert!(outcomes.expect("a name server").iter().all(|outcome| outcome.result.is_ok()));
    }

    async fn queues(&self, topic: &str) -> Vec<MessageQueue> {
        self.client.offsets().timeout(PATIENCE).queues(topic).await.expect("a topic")
    }

    /// Stores `count` messages in each of `queues`, in order.
    async fn fill(&self, queues: &[MessageQueue], count: usize, make: impl Fn(&str, usize) -> Message) {
        let producer = &self.client.producer("p").timeout(PATIENCE).build().expect("valid settings");
        let fill = async |queue: &MessageQueue| {
            let messages = Vec::from_iter((0..count).map(|number| make(queue.topic(), number)));
            let mut options = SendOptions::default();
            options.queue = Some(queue.clone());
            for message in messages {
                producer.send_with(message, options.clone()).await.expect("a running broker");
            }
        };
        stream::iter(queues).for_each_concurrent(32, fill).await;
    }

    async fn commit(&self, offsets: impl IntoIterator<Item = (MessageQueue, i64)>) {
        self.client.offsets().timeout(PATIENCE).commit("g", offsets).await.into_complete().expect("a broker");
    }
}

impl Costs {
    /// Runs a command that must succeed within `limit` round trips. Returns its output, and the size of the
    /// responses.
    async fn run(&mut self, cluster: &Cluster, line: &str, limit: usize) -> (String, usize) {
        self.run_with_code(cluster, line, limit, 0).await
    }

    async fn run_with_code(
        &mut self,
        cluster: &Cluster,
        line: &str,
        limit: usize,
        code: i32,
    ) -> (String, usize) {
        let (ended, cost) = count(&format!("{line} -n {}", cluster.broker.namesrv())).await;
        assert_eq!(ended.code, Some(code), "{line}: {}", ended.err);
        self.check(cluster, line, limit, &cost);
        (ended.out, cost.bytes)
    }

    /// As [`run`](Self::run), for a command whose lists of offsets compete with reads of single queues.
    ///
    /// After each [`SLOW_READ`], a call starts more single reads, which take one more round trip. So the
    /// limit grows with the time that a busy machine takes.
    async fn run_with_lists(&mut self, cluster: &Cluster, line: &str, limit: usize) -> String {
        let began = Instant::now();
        let (ended, cost) = count(&format!("{line} -n {}", cluster.broker.namesrv())).await;
        let delays = (began.elapsed().as_millis() / SLOW_READ.as_millis()) as usize;
        assert_eq!(ended.code, Some(0), "{line}: {}", ended.err);
        self.check(cluster, line, limit + MAX_CALLS * delays, &cost);
        ended.out
    }

    fn check(&mut self, cluster: &Cluster, line: &str, limit: usize, cost: &Cost) {
        let report = format!("{line}, {} brokers, limit {limit}: {cost:?}", cluster.broker.brokers().count());
        println!("{report}");
        if cost.round_trips > limit || cost.in_flight > MAX_IN_FLIGHT {
            self.0.push(report);
        }
    }

    fn finish(self) {
        assert!(self.0.is_empty(), "{:#?}", self.0);
    }
}

fn numbered(topic: &str, number: usize) -> Message {
    Message::new(topic, number.to_string())
}

/// The field `name` of each line of JSON, as JSON.
fn column(lines: &str, name: &str) -> Vec<String> {
    let field = |line| serde_json::from_str::<Value>(line).expect("JSON")[name].to_string();
    lines.lines().map(field).collect()
}

#[tokio::test]
async fn the_offsets_of_many_queues_are_read_together() {
    let mut costs = Costs::default();
    for (brokers, per_broker) in sweep::cases([(1, 100), (2, 1000)]) {
        let cluster = Cluster::start(brokers, per_broker).await;
        let queues = cluster.queues("t").await;
        let filled = Vec::from_iter(queues.iter().filter(|queue| queue.id() % 2 == 0).cloned());
        cluster.fill(&filled, 1, numbered).await;
        let out = costs.run_with_lists(&cluster, "offsets -t t -g g --output json", 16).await;
        assert_eq!(column(&out, "committed"), vec!["null"; queues.len()]);
        // Filled queues have the offset 0 or 1, and empty ones may also have none.
        let committed = |queue: &MessageQueue| {
            [Some(0), Some(0), Some(1), None, Some(0), Some(1)][queue.id() as usize % 6]
        };
        cluster.commit(queues.iter().filter_map(|queue| Some((queue.clone(), committed(queue)?)))).await;
        let out = costs.run_with_lists(&cluster, "offsets -t t -g g --output json", 16).await;
        let json = |queue| json!(committed(queue)).to_string();
        assert_eq!(column(&out, "committed"), Vec::from_iter(queues.iter().map(json)));
        let out = costs.run_with_lists(&cluster, "offsets -t t --output json", 8).await;
        assert_eq!(column(&out, "offset"), ["1", "0"].repeat(queues.len() / 2));
        costs.run_with_lists(&cluster, "offsets -t t --at earliest", 8).await;
        costs.run_with_lists(&cluster, "message read -t t --count 1", 16).await;
        let searches = per_broker as usize / 8;
        costs.run(&cluster, "offsets -t t --at 2020-01-01", searches + 8).await;
        costs.run(&cluster, "message read -t t", filled.len() / 4 + 16).await;
        costs.run(&cluster, "group describe -g g", 24).await;
        let (out, _) = costs.run(&cluster, "group reset -g g -t t --to latest --yes --output json", 32).await;
        let plan: Value = out.lines().next().unwrap().parse().unwrap();
        let from = plan["queues"].as_array().unwrap().iter().map(|queue| queue["from"].to_string());
        assert!(from.eq(queues[..per_broker as usize].iter().map(json)));
        costs.run(&cluster, "group reset -g g -t t --to earliest --yes", 64).await;
        // Only a queue with a message from the time on is searched.
        for (time, searches, filled_to) in [("2020-01-01", searches / 2, 0), ("2200-01-01", 0, 1)] {
            let line = format!("group reset -g g -t t --to {time} --yes --output json");
            let (out, _) = costs.run(&cluster, &line, searches + 44).await;
            let plan: Value = out.lines().next().unwrap().parse().unwrap();
            let to = plan["queues"].as_array().unwrap().iter().map(|queue| queue["to"].as_i64().unwrap());
            assert!(to.eq([filled_to, 0].repeat(per_broker as usize / 2)), "{time}");
        }
        costs.run(&cluster, "group reset -g g -t t --broker broker-0 --queue 0 --offset 1 --yes", 64).await;
    }
    costs.finish();
}

#[tokio::test]
async fn pages_are_read_ahead_and_printed_in_order() {
    let mut costs = Costs::default();
    for (brokers, per_broker, per_queue) in sweep::cases([(1, 1, 1000), (1, 1, 10_000), (2, 8, 625)]) {
        let cluster = Cluster::start(brokers, per_broker).await;
        let queues = cluster.queues("t").await;
        let tagged = |topic: &str, number| numbered(topic, number).with_tag(format!("t{}", number % 500));
        cluster.fill(&queues, per_queue, tagged).await;
        let limit = queues.len() * per_queue.div_ceil(32) / 4 + 8;
        let (out, all_bytes) = costs.run(&cluster, "message read -t t --output json", limit).await;
        let numbers = (0..queues.len() * per_queue).map(|number| format!("\"{}\"", number % per_queue));
        assert!(column(&out, "body").into_iter().eq(numbers));
        let (out, bytes) = costs.run(&cluster, "message read -t t --tag none", limit).await;
        let (some, _) = costs.run(&cluster, "message read -t t --tag t77 --output json", limit).await;
        assert_eq!((&*out, some.lines().count()), ("", queues.len() * (per_queue - 77).div_ceil(500)));
        costs.0.extend((bytes >= all_bytes / 10).then(|| format!("{bytes} of {all_bytes} bytes")));
    }
    costs.finish();
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn dead_letters_are_read_ahead_and_checked_together() {
    let mut costs = Costs::default();
    for (brokers, letters) in [(1, 1000), (2, 10_000)] {
        let cluster = Cluster::start(brokers, 1).await;
        cluster.broker.create_topic("%DLQ%g", 1).unwrap();
        let queues = cluster.queues("%DLQ%g").await;
        cluster.fill(&queues[..1], letters, numbered).await;
        let (out, _) =
            costs.run(&cluster, "dlq list -g g --limit 10000 --output json", letters / 32 / 4 + 8).await;
        assert!(column(&out, "body").into_iter().eq((0..letters).map(|number| format!("\"{number}\""))));
    }
    let cluster = Cluster::start(2, 1).await;
    cluster.broker.create_topic("%DLQ%g", 1).unwrap();
    cluster.fill(&cluster.queues("%DLQ%g").await, 200, numbered).await;
    let (out, _) = costs.run(&cluster, "dlq resend -g g --mode group --yes", 260).await;
    assert_eq!(out.matches(" resent at ").count(), 400);
    costs.finish();
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_recovery_commits_while_it_copies() {
    let mut costs = Costs::default();
    let cluster = Cluster::start(2, 1).await;
    for topic in ["%RETRY%g", "%RETRY%g_t"] {
        cluster.broker.create_topic(topic, 1).unwrap();
    }
    cluster.fill(&cluster.queues("%RETRY%g_t").await, 200, numbered).await;
    let read = [cluster.queues("t").await, cluster.queues("%RETRY%g").await].concat();
    cluster.commit(read.into_iter().map(|queue| (queue, 0))).await;
    costs.run(&cluster, "group recover -g g --yes", 260).await;
    let (out, _) = costs.run(&cluster, "offsets -t %RETRY%g_t -g g --output json", 8).await;
    assert_eq!(column(&out, "committed"), ["200"; 2]);
    costs.finish();
}

#[tokio::test]
async fn the_topics_of_a_group_are_described_together() {
    let mut costs = Costs::default();
    for (brokers, topics, limit) in sweep::cases([(1, 10, 20), (2, 100, 100)]) {
        let cluster = Cluster::start(brokers, 1).await;
        let mut queues = Vec::new();
        for topic in (0..topics).map(|number| format!("t{number}")).chain(["%RETRY%g".to_owned()]) {
            cluster.broker.create_topic(&topic, 4).unwrap();
            queues.extend(cluster.queues(&topic).await);
        }
        cluster.fill(&queues, 2, numbered).await;
        cluster.commit(queues.into_iter().map(|queue| (queue, 1))).await;
        costs.run(&cluster, "group describe -g g", limit).await;
        // The group has a lag and no members.
        costs.run_with_code(&cluster, "doctor -g g --watch 1ms", limit + 32, 1).await;
        costs.run(&cluster, "group delete -g g --yes", limit).await;
    }
    costs.finish();
}

#[tokio::test]
async fn a_key_with_many_matches_is_asked_for_twice() {
    let mut costs = Costs::default();
    let cluster = Cluster::start(1, 1).await;
    let mut state = 1_u32;
    let mut letter = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        b'a' + (state >> 24) as u8 % 26
    };
    let body = Vec::from_iter((0..100_000).map(|_| letter()));
    let keyed = |topic: &str, _| Message::new(topic, body.clone()).with_keys(["k"]);
    cluster.fill(&cluster.queues("t").await, 64, keyed).await;
    let (out, bytes) = costs.run(&cluster, "message get -t t --key k --output json", 6).await;
    assert!(out.lines().count() == 64 && bytes < 7_000_000, "{bytes}");
    costs.finish();
}

#[tokio::test]
async fn a_message_is_tracked_in_a_hundred_groups_within_a_hundred_round_trips() {
    let mut costs = Costs::default();
    let cluster = Cluster::start(2, 4).await;
    let queues = cluster.queues("t").await;
    cluster.fill(&queues, 1, |topic, number| numbered(topic, number).with_keys(["k"])).await;
    let offsets = cluster.client.offsets().timeout(PATIENCE);
    for number in 0..100 {
        let passed = queues.iter().map(|queue| (queue.clone(), 1));
        offsets.commit(&format!("g{number}"), passed).await.into_complete().unwrap();
    }
    let id = cluster.broker.stored("t")[0].unique_key.clone().unwrap();
    for (by, messages) in [(format!("--id {id}"), 1), ("--key k".to_owned(), queues.len())] {
        let (out, _) = costs.run(&cluster, &format!("message track -t t {by} --output json"), 100).await;
        assert_eq!(out.matches(r#""state":"passed""#).count(), 100 * messages);
    }
    costs.finish();
}

#[tokio::test]
async fn other_commands_take_few_round_trips_in_a_large_cluster() {
    let mut costs = Costs::default();
    for (brokers, size) in sweep::cases([(1, 40), (4, 400)]) {
        let cluster = Cluster::start(brokers, size).await;
        for number in 0..size {
            cluster.broker.create_topic(&format!("t{number}"), 1).unwrap();
        }
        let names = (0..size).map(|number| format!("g{number}"));
        stream::iter(names).for_each_concurrent(8, async |name| cluster.create_group(&name).await).await;
        cluster.fill(&cluster.queues("t0").await[..1], 1, numbered).await;
        let id = cluster.broker.stored("t0")[0].unique_key.clone().unwrap();
        for line in [
            "cluster",
            "route -t t",
            "topic list",
            "topic describe -t t",
            "topic create -t new --queues 64",
            "topic create -t t --update --permission write",
            "topic create -t t --update --permission read-write",
            "topic create -t t --update --queues 4",
            "topic delete -t t --yes",
            "group create -g new",
            "group create -g new --update --max-retries 3",
            "group delete -g new --yes",
            &format!("message get -t t0 --id {id}"),
            "message get -t t0 --broker broker-0 --queue 0 --offset 0",
        ] {
            costs.run(&cluster, line, 16).await;
        }
        costs.run(&cluster, "doctor -t t0", 32).await;
        // Brokers list the members of only one group in a response.
        costs.run(&cluster, "group list", size as usize / 8 + 8).await;
        costs.run(&cluster, "group list --lag", size as usize / 8 + size as usize / 4 + 8).await;
        costs.run(&cluster, "group list -t t0 --lag", 8).await;
    }
    costs.finish();
}

/// The round trips of `rmq produce --input json` for `lines`, to a topic with this number of `queues`.
async fn produce_json(queues: u32, lines: impl Iterator<Item = Value>) -> (EmbeddedBroker, usize) {
    let broker = EmbeddedBroker::builder().topic("t", queues).max_retained_bytes(1 << 30);
    let broker = broker.start().await.expect("a free port");
    let folder = tempfile::tempdir().expect("a folder");
    let file = file_in(&folder, "lines.jsonl");
    fs::write(&file, String::from_iter(lines.map(|line| format!("{line}\n")))).expect("a folder");
    let (ended, cost) =
        count(&format!("produce -n {} -t t --input json --file {file}", broker.namesrv())).await;
    assert_eq!(ended.code, Some(0), "{}", ended.err);
    println!("{} messages in {queues} queues: {cost:?}", broker.stored_count("t"));
    (broker, cost.round_trips)
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn json_lines_without_a_key_share_requests_are_spread_and_keep_their_order_in_one_queue() {
    // The second input has a key in nine of ten lines.
    for (lines, keyless_step, limit) in [(500, 1, 20), (1_000, 10, 30)] {
        for queues in [1, 4] {
            let line = |number: usize| {
                let key = (!number.is_multiple_of(keyless_step)).then(|| (number % 16).to_string());
                json!({ "body": number.to_string(), "sharding_key": key })
            };
            let (broker, round_trips) = produce_json(queues, (0..lines).map(line)).await;
            assert!(round_trips <= limit, "{round_trips}");
            let stored = broker.stored("t");
            assert_eq!(stored.len(), lines);
            assert!(
                (0..queues).all(|id| stored.iter().filter(|it| it.queue.id() == id).count() >= lines / 8)
            );
            assert!(
                queues > 1 || stored.iter().enumerate().all(|(number, it)| it.body == number.to_string())
            );
        }
    }
}

/// A backup lists its queues one after the other, so a restore mostly has a single request in flight.
async fn restore(queues: u32, per_queue: u32) -> usize {
    let line = |number: u32| {
        let id = format!("{number:032X}");
        json!({ "msg_id": id, "broker": "broker-0", "queue_id": number / per_queue, "body": "x".repeat(100) })
    };
    let (broker, round_trips) = produce_json(queues, (0..queues * per_queue).map(line)).await;
    assert_eq!(broker.stored_count("t"), (queues * per_queue) as usize);
    round_trips
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_restore_of_one_queue_makes_large_requests() {
    assert!(restore(1, 10_000).await <= 20);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_restore_of_eight_long_queues_makes_large_requests() {
    assert!(restore(8, 25_000).await <= 300);
}

/// The limit on the requests of a command at one server.
const MAX_IN_FLIGHT: usize = 8;
/// The time after which `Offsets` takes a read for slow, and starts another beside it.
const SLOW_READ: Duration = Duration::from_millis(250);
/// The most calls of `Offsets` that a command makes at once.
const MAX_CALLS: usize = 2;
