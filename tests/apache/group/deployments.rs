//! Members of a group are replaced under traffic. `table.rs` runs the same scenarios at full length.

use std::{collections::VecDeque, time::Duration};

use rocketmq_tests::apache::Cluster;

use crate::support::{
    group_run::{Counts, GroupRun, Load, Mode, Program, Server, side_by_side},
    setup::{cluster_for_consumers, cluster_of_version_four, proxied},
};

#[test]
fn java_and_our_member_replace_each_other_and_process_the_retries_of_the_other() {
    side_by_side([("v5", cluster_for_consumers()), ("v4", cluster_of_version_four())], |(name, cluster)| {
        let load = Load { failing: Some(5), has_dead_letters: true, delay_level: 1, ..STEADY };
        let run = GroupRun::start(Server::direct(name, cluster), "replaced", Mode::Concurrent, load);
        assert_retries_passed_both_ways(&replace_java_and_back(run, cluster, 1));
    });
}

#[test]
fn our_members_hand_over_their_queues_without_duplicates() {
    let (cluster, address) = proxied();
    let runs = [
        (Server::direct("v5", cluster), Mode::ByKey),
        (Server::direct("v4", cluster_of_version_four()), Mode::Concurrent),
        (Server { name: "proxy", cluster, address }, Mode::Concurrent),
    ];
    side_by_side(runs, |(server, mode)| {
        let run = GroupRun::start(server, "handover", mode, STEADY);
        assert_eq!(join_and_leave(run, server.cluster, Program::Rust, 1).duplicates, 0);
    });
}

/// Replaces `count` Java members one by one with ours, and then back again. The old members keep the retry
/// queue until they exit.
pub(crate) fn replace_java_and_back(mut run: GroupRun, cluster: &Cluster, count: usize) -> Counts {
    let mut members: VecDeque<_> = (0..count).map(|_| run.join(cluster, Program::JavaWithFirstId)).collect();
    run.settle();
    for program in [Program::Rust, Program::JavaWithLastId] {
        for step in 1..=count {
            members.push_back(run.join(cluster, program));
            run.settle();
            if step == count && run.mode == Mode::Concurrent {
                run.wait("retries of the other language", |history| history.check_retries_passed_on());
            }
            run.leave(&members.pop_front().expect("one has just joined"));
            run.settle();
        }
    }
    run.finish(cluster)
}

/// Starts two members. In each round another one joins, and the oldest leaves.
pub(crate) fn join_and_leave(
    mut run: GroupRun,
    cluster: &Cluster,
    program: Program,
    rounds: usize,
) -> Counts {
    let mut members: VecDeque<_> = (0..2).map(|_| run.join(cluster, program)).collect();
    run.settle();
    for _ in 0..rounds {
        members.push_back(run.join(cluster, program));
        run.settle();
        run.leave(&members.pop_front().expect("one has just joined"));
        run.settle();
    }
    run.finish(cluster)
}

pub(crate) fn assert_retries_passed_both_ways(counts: &Counts) {
    assert!(counts.passed_on.keys().eq(["java to rust", "rust to java"]), "{counts}");
}

/// Up to 80 messages a second, none of which fails.
pub(crate) const STEADY: Load = Load {
    pause: Duration::from_millis(50),
    handler_time: Duration::from_millis(50),
    failing: None,
    has_dead_letters: false,
    delay_level: 0,
};
