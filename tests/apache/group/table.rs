//! The runs of consumer groups that `tests/apache/README.md` describes.

use std::{
    thread,
    time::{Duration, Instant},
};

use rocketmq_tests::apache::{BrokerSpec, Cluster, ClusterSpec, Member, Proxy, wait_for};

use crate::{
    group::deployments::{STEADY, assert_retries_passed_both_ways, join_and_leave, replace_java_and_back},
    support::{
        group_run::{GroupRun, Load, Mode, Program, Server, side_by_side},
        setup::{RESTART, start},
    },
};

#[test]
fn changes_of_members_lose_nothing_at_version_five_and_its_proxy() {
    let cluster = start(spec("5.5.0", vec![broker()]));
    let proxy = start_proxy(&cluster);
    let servers = with_proxy(&cluster, &proxy);
    let runs = servers.into_iter().flat_map(|server| CHANGES.map(|run| (server, run)));
    side_by_side(runs.chain([(servers[0], replace_beside_go as Run)]), |(server, run)| run(server));
}

#[test]
fn changes_of_members_lose_nothing_at_version_four() {
    let cluster = start(spec("4.9.7", vec![broker()]));
    side_by_side(CHANGES, |run| run(Server::direct("v4", &cluster)));
}

#[test]
fn failover_by_a_controller_loses_nothing_at_version_five_and_its_proxy() {
    let brokers = vec![broker().with("allAckInSyncStateSet", "true"); 2];
    let mut cluster = start(ClusterSpec { has_controller: true, ..spec("5.5.0", brokers) });
    let master = cluster.wait_until_in_sync("broker-a").unwrap_or_else(|error| panic!("{error}"));
    let proxy = start_proxy(&cluster);
    let runs = start_groups(&with_proxy(&cluster, &proxy), "failover");
    cluster.kill(Member::Broker(master)).expect("a running process");
    recover(runs, &cluster);
}

#[test]
fn failover_by_dledger_loses_nothing_at_version_four() {
    let mut cluster = start(spec("4.9.7", broker().dledger_group()));
    cluster.wait_for_master().unwrap_or_else(|error| panic!("{error}"));
    let runs = start_groups(&[Server::direct("v4", &cluster)], "failover");
    runs.iter().for_each(|run| wait_for_copies(&cluster, &format!("%RETRY%{}", run.group)));
    let master = cluster.wait_for_master().unwrap_or_else(|error| panic!("{error}"));
    cluster.kill(Member::Broker(master)).expect("a running process");
    recover(runs, &cluster);
}

#[test]
fn restart_of_a_killed_broker_loses_nothing_at_version_five_and_its_proxy() {
    let mut cluster = start(spec("5.5.0", vec![broker()]));
    let proxy = start_proxy(&cluster);
    let runs = start_groups(&with_proxy(&cluster, &proxy), "restart");
    cluster.restart(Member::Broker(0)).unwrap_or_else(|error| panic!("{error}"));
    recover(runs, &cluster);
}

#[test]
fn restart_of_a_killed_broker_loses_nothing_at_version_four() {
    let mut cluster = start(spec("4.9.7", vec![broker()]));
    let runs = start_groups(&[Server::direct("v4", &cluster)], "restart");
    cluster.restart(Member::Broker(0)).unwrap_or_else(|error| panic!("{error}"));
    recover(runs, &cluster);
}

type Run = fn(Server<'_>);

const CHANGES: [Run; 6] = [
    replace,
    replace_in_order,
    hand_over,
    hand_over_in_java,
    |server| kill_and_freeze(server, Mode::Concurrent),
    |server| kill_and_freeze(server, Mode::ByKey),
];

fn replace(server: Server<'_>) {
    let run = GroupRun::start(server, "replaced", Mode::Concurrent, WITH_DEAD_LETTERS);
    assert_retries_passed_both_ways(&replace_java_and_back(run, server.cluster, 3));
}

fn replace_beside_go(server: Server<'_>) {
    let mut run = GroupRun::start(server, "replaced-beside-go", Mode::Concurrent, WITH_DEAD_LETTERS);
    run.join(server.cluster, Program::Go);
    replace_java_and_back(run, server.cluster, 3);
}

fn replace_in_order(server: Server<'_>) {
    replace_java_and_back(GroupRun::start(server, "replaced", Mode::Ordered, LIGHT), server.cluster, 3);
}

fn hand_over(server: Server<'_>) {
    let run = GroupRun::start(server, "handover", Mode::Concurrent, STEADY);
    assert_eq!(join_and_leave(run, server.cluster, Program::Rust, 20).duplicates, 0);
}

fn hand_over_in_java(server: Server<'_>) {
    let run = GroupRun::start(server, "handover-in-java", Mode::Concurrent, STEADY);
    join_and_leave(run, server.cluster, Program::JavaWithLastId, 20);
}

/// Kills one of three members. Suspends another one until the third has all queues, and resumes it.
fn kill_and_freeze(server: Server<'_>, mode: Mode) {
    let mut run = GroupRun::start(server, "killed-and-frozen", mode, LIGHT);
    let [killed, frozen, _] = [(); 3].map(|()| run.join(server.cluster, Program::Rust));
    run.settle();
    run.process(&killed).kill().expect("a running process");
    run.history.members.remove(&killed);
    settle_after(&mut run, "kill -9");
    run.process(&frozen).freeze().expect("a running process");
    run.history.members.remove(&frozen);
    settle_after(&mut run, "SIGSTOP");
    run.process(&frozen).thaw().expect("a frozen process");
    run.history.members.insert(frozen);
    settle_after(&mut run, "SIGCONT");
    run.finish(server.cluster);
}

/// Starts an unordered group and a key-ordered group at each server, each with two members and a stable
/// assignment.
fn start_groups(servers: &[Server<'_>], name: &str) -> Vec<GroupRun> {
    let start = |server: Server<'_>, mode| {
        let mut run = GroupRun::start(server, name, mode, Load { pause: STEADY.pause, ..LIGHT });
        // The replicas need the retry topic before the fault.
        server.cluster.create_topic(&format!("%RETRY%{}", run.group), 1).expect("running brokers");
        for _ in 0..2 {
            run.join(server.cluster, Program::Rust);
        }
        run
    };
    let both = |&server| [Mode::Concurrent, Mode::ByKey].map(|mode| start(server, mode));
    let mut runs: Vec<_> = servers.iter().flat_map(both).collect();
    side_by_side(&mut runs, GroupRun::settle);
    // Members commit every 5 s, and brokers save offsets as often. The fault should find some saved and some
    // not.
    thread::sleep(Duration::from_secs(12));
    runs
}

/// The groups must go on, and hand queues over to a new member.
fn recover(runs: Vec<GroupRun>, cluster: &Cluster) {
    side_by_side(runs, |mut run| {
        settle_after(&mut run, "the change of the broker");
        run.join(cluster, Program::Rust);
        run.settle();
        run.finish(cluster);
    });
}

fn settle_after(run: &mut GroupRun, event: &str) {
    let started = Instant::now();
    run.settle();
    println!("{}: settled {} s after {event}", run.group, started.elapsed().as_secs());
}

/// Waits until all brokers have `topic`, and so the topics that were created before it.
fn wait_for_copies(cluster: &Cluster, topic: &str) {
    for broker in 0..cluster.brokers().len() {
        let check = || {
            let topics =
                cluster.request(broker, GET_ALL_TOPIC_CONFIG, &[], "").map_err(|error| error.to_string())?;
            if topics.contains(topic) { Ok(()) } else { Err(topics) }
        };
        wait_for("copy of a topic", RESTART, check).unwrap_or_else(|error| panic!("{error}"));
    }
}

fn with_proxy<'a>(cluster: &'a Cluster, proxy: &Proxy) -> [Server<'a>; 2] {
    [Server::direct("v5", cluster), Server { name: "proxy", cluster, address: proxy.address() }]
}

fn start_proxy(cluster: &Cluster) -> Proxy {
    cluster.start_proxy().unwrap_or_else(|error| panic!("{error}"))
}

fn spec(version: &str, brokers: Vec<BrokerSpec>) -> ClusterSpec {
    ClusterSpec { version: version.to_owned(), brokers, ..ClusterSpec::default() }
}

fn broker() -> BrokerSpec {
    BrokerSpec::new("broker-a").with("messageDelayLevel", ["1s"; 18].join(" "))
}

const GET_ALL_TOPIC_CONFIG: i32 = 21;

const WITH_DEAD_LETTERS: Load = Load { failing: Some(100), has_dead_letters: true, ..STEADY };
/// Leaves enough capacity to catch up after a long pause.
const LIGHT: Load = Load { pause: Duration::from_millis(150), failing: Some(100), ..STEADY };
