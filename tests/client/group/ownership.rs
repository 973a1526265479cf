//! Which group member owns a queue, and how the queue is handed over.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use rocketmq_client::{GroupConsumer, HandlerError, MessageQueue};
use rocketmq_transport::{Code, test_support::LogSink};
use tokio::time::{Instant, advance, sleep};

use crate::support::{
    group_brokers::{LOCK, LOCK_LIFE, UNLOCK},
    group_network::{
        ANY, Cluster, Fault, GROUP, Order, ack_all, logged, member, owned, receive, receive_all, run,
        started, within,
    },
    network::{COMMIT, COMMITTED, HEARTBEAT, MEMBERS, MS, PULL, SEND, lock},
    sweep,
    values::{SECOND, queue},
};

/// An id that sorts before all others.
const JAVA: &str = "0@java";

fn lock_for_java(cluster: &Cluster) {
    cluster.brokers().locks.insert((GROUP.into(), queue(0)), (JAVA.into(), Instant::now()));
}

#[tokio::test(start_paused = true)]
async fn a_notice_the_timer_and_a_new_route_each_lead_to_a_rebalance() {
    let cluster = Cluster::with(2, 0);
    let consumer = started(cluster.member().rebalance_interval(20 * SECOND)).await;
    sleep(SECOND).await;
    cluster.brokers().other_members.push(JAVA.into());
    cluster.brokers().notify("a");
    assert!(within(10 * MS, || owned(&consumer) == [1]).await);
    cluster.brokers().other_members.clear();
    assert!(within(21 * SECOND, || owned(&consumer) == [0, 1]).await, "Java has no fence to wait for");
    sleep(10 * SECOND).await;
    cluster.fill(&queue(2), 1);
    assert!(within(40 * SECOND, || owned(&consumer) == [0, 1, 2]).await);
    assert_eq!(ack_all(&consumer).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn the_next_owner_reads_once_the_previous_one_has_finished() {
    for order in sweep::cases(Order::ALL) {
        let cluster = Cluster::with(2, 1);
        let old = started(order.of(cluster.member())).await;
        let begun = receive_all(&old).await;
        let new = started(order.of(cluster.member())).await;
        (0..2).for_each(|id| cluster.fill(&queue(id), 1));
        assert!(receive_all(&new).await.is_empty());
        begun.into_iter().for_each(|delivery| delivery.ack());
        let mut rest = [ack_all(&new).await, ack_all(&old).await];
        rest.sort();
        assert_eq!(rest, [[2], [3]]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_queue_is_handed_over_at_once_and_its_duplicates_are_logged() {
    let (log, cluster) = (LogSink::install(), Cluster::with(1, 2));
    let old = started(cluster.member().ordered_by_key()).await;
    receive(&old).await.retry().await.unwrap();
    receive(&old).await.ack();
    old.pause_all();
    assert!(old.shutdown(SECOND).await.left && logged(&log, "a paused queue was released"));
    assert_eq!(ack_all(&started(cluster.member().ordered_by_key()).await).await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_hanging_handler_delays_a_hand_over_by_its_timeout() {
    for order in sweep::cases(Order::ALL) {
        let (log, cluster) = (LogSink::install(), Cluster::with(2, 1));
        let old = started(order.of(cluster.member()).handover_timeout(4 * SECOND)).await;
        run(&old, |_| pending());
        sleep(SECOND).await;
        let (began, new) = (Instant::now(), started(order.of(cluster.member())).await);
        assert_eq!((receive(&new).await.queue_offset(), began.elapsed().as_secs()), (0, 4));
        assert!(logged(&log, "released before its messages are finished"));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn only_an_ordered_member_waits_for_the_locks_of_a_dead_one() {
    for (order, has_met) in Order::ALL.into_iter().flat_map(|order| [(order, true), (order, false)]) {
        let cluster = Cluster::with(2, 0);
        let host = cluster.host();
        let (_dead, heir) =
            (started(order.of(host.member())).await, order.of(cluster.member()).build().unwrap());
        if has_met {
            heir.start().await.unwrap();
        }
        sleep(SECOND).await;
        host.crash();
        sleep(MS).await;
        heir.start().await.unwrap();
        assert_eq!(within(4 * SECOND, || owned(&heir) == [0, 1]).await, order == Order::Concurrent);
        assert!(within(LOCK_LIFE, || owned(&heir) == [0, 1]).await);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_that_returns_without_a_notice_is_not_taken_for_dead() {
    for both_reconnect in [false, true] {
        let (log, cluster) = (LogSink::install(), Cluster::with(2, 0));
        let hosts = [cluster.host(), cluster.host()];
        let (returning, other) = (started(hosts[0].member()).await, started(hosts[1].member()).await);
        sleep(3 * SECOND).await;
        let share = owned(&other);
        cluster.fill(&queue(owned(&returning)[0]), 1);
        let begun = receive(&returning).await;
        hosts[0].cut();
        sleep(MS).await;
        // The other member has read a list that lacks this member. It rebalances again in 2 s, or 4 s after a
        // reconnect.
        cluster.brokers().loses_notices = true;
        if both_reconnect {
            hosts[1].cut();
        }
        assert!(!within(20 * SECOND, || owned(&other) != share).await, "{both_reconnect}");
        assert!(!begun.is_revoked() && receive_all(&other).await.is_empty());
        assert!(logged(&log, "a member was missing from the list"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_is_slow_after_a_hand_over_keeps_the_connection_of_the_member() {
    for delay in sweep::cases([1_200 * MS, 2_500 * MS]) {
        let cluster = Cluster::with(2, 0);
        let host = cluster.host();
        let _consumer = started(host.member()).await;
        let connections = || cluster.brokers().member_connections();
        let (before, reads) = (connections(), host.seen(COMMITTED).len());
        host.fail(ANY, Fault::Delay(delay));
        assert!(!within(40 * SECOND, || connections() != before).await, "{delay:?}");
        assert!(host.seen(COMMITTED).len() > reads, "the member has not looked for a reset");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn only_an_ordered_member_waits_for_a_lock_of_java_or_for_a_broker_that_grants_none() {
    for (order, is_forbidden) in Order::ALL.into_iter().flat_map(|order| [(order, true), (order, false)]) {
        let cluster = Cluster::with(1, 1);
        let host = cluster.host();
        if is_forbidden {
            host.fail(LOCK, Fault::Refuse(3, "not supported"))
        } else {
            lock_for_java(&cluster)
        }
        let consumer = order.of(host.member()).build().unwrap();
        assert_eq!(consumer.start().await.is_err(), is_forbidden && order != Order::Concurrent);
        assert_eq!(within(SECOND, || owned(&consumer) == [0]).await, order == Order::Concurrent);
        host.heal();
        cluster.brokers().locks.clear();
        assert!(within(2 * SECOND, || owned(&consumer) == [0]).await);
    }
}

#[tokio::test(start_paused = true)]
async fn no_message_begins_once_the_lock_may_have_expired() {
    for is_suspended in sweep::cases([false, true]) {
        let cluster = Cluster::with(1, 10);
        let host = cluster.host();
        let consumer = started(host.member().ordered_by_key()).await;
        let begun = receive(&consumer).await;
        host.fail(LOCK, Fault::Lose);
        if is_suspended {
            advance(LOCK_LIFE).await
        } else {
            sleep(LOCK_LIFE / 2).await
        }
        assert!(begun.is_revoked());
        begun.ack();
        assert!(receive_all(&consumer).await.is_empty());
        // Another member has had the queue meanwhile.
        cluster.brokers().queue(&queue(0)).committed = Some(7);
        host.heal();
        assert_eq!(receive(&consumer).await.queue_offset(), 7);
    }
}

/// Only the wall clock shows that a machine was suspended.
#[cfg(rocketmq_simulation)]
#[tokio::test(start_paused = true)]
async fn a_lease_ends_while_the_monotonic_clock_stands_still() {
    use rocketmq_client::SimulatedSystem;

    let (log, cluster) = (LogSink::install(), Cluster::with(1, 10));
    let start = std::time::SystemTime::now();
    let _before = SimulatedSystem::enter(1, start);
    let consumer = started(cluster.host().member().ordered_by_key()).await;
    let begun = receive(&consumer).await;
    let _resumed = SimulatedSystem::enter(2, start + LOCK_LIFE);
    // Another member has had the queue meanwhile.
    cluster.brokers().queue(&queue(0)).committed = Some(7);
    assert!(begun.is_revoked());
    begun.ack();
    assert_eq!(receive(&consumer).await.queue_offset(), 7);
    assert!(logged(&log, "its lock was not renewed in time"));
}

#[tokio::test(start_paused = true)]
async fn after_a_refused_renewal_nothing_is_delivered_committed_or_sent_back() {
    let (log, cluster) = (LogSink::install(), Cluster::with(1, 10));
    let host = cluster.host();
    let consumer = started(host.member().ordered_by_key()).await;
    let (first, second) = (receive(&consumer).await, receive(&consumer).await);
    lock_for_java(&cluster);
    assert!(within(12 * SECOND, || first.is_revoked()).await);
    first.ack();
    second.dead_letter("invalid").await.unwrap();
    assert!(receive_all(&consumer).await.is_empty() && owned(&consumer).is_empty());
    consumer.shutdown(SECOND).await;
    assert_eq!((cluster.committed(0), host.seen(SEND).len()), (0, 0));
    assert!(logged(&log, "another member has its lock"));
}

#[tokio::test(start_paused = true)]
async fn a_lost_queue_is_not_committed_while_before_release_runs() {
    let cluster = Cluster::with(1, 2);
    let host = cluster.host();
    let builder = host.member().ordered_by_key().before_release(|_| pending::<Result<(), HandlerError>>());
    let consumer = started(builder).await;
    // The failed commit is still due when the queue is lost.
    host.fail(COMMIT, Fault::Refuse(16, "no permission"));
    receive(&consumer).await.ack();
    let second = receive(&consumer).await;
    lock_for_java(&cluster);
    assert!(within(12 * SECOND, || second.is_revoked()).await);
    host.heal();
    sleep(20 * SECOND).await;
    assert_eq!(cluster.committed(0), 0);
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_a_later_offset_is_kept_whoever_has_the_lock() {
    for order in sweep::cases(Order::ALL) {
        for is_taken_over in [true, false] {
            let cluster = Cluster::with(1, 10);
            let host = cluster.host();
            let consumer = started(order.of(host.member())).await;
            receive(&consumer).await.ack();
            let second = receive(&consumer).await;
            assert!(within(2 * SECOND, || cluster.committed(0) == 1).await);
            // A commit becomes due before the member learns who has the lock.
            host.fail(LOCK, Fault::Delay(3 * SECOND));
            host.cut();
            second.ack();
            cluster.brokers().queue(&queue(0)).committed = Some(7);
            if is_taken_over {
                cluster.brokers().locks.values_mut().for_each(|(holder, _)| *holder = JAVA.into());
            }
            sleep(6 * SECOND).await;
            assert_eq!(cluster.committed(0), 7, "{order:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn an_id_is_never_listed_twice_while_a_connection_drains() {
    let go_away = [PULL, COMMIT, MEMBERS].map(|code| (code, Fault::RefuseOnce(Code::GO_AWAY.0)));
    for (code, fault) in go_away.into_iter().chain([(ANY, Fault::Lose), (ANY, Fault::Delay(8 * SECOND))]) {
        let cluster = Cluster::with(2, 0);
        let host = cluster.host();
        host.path().linger = 20 * SECOND;
        let consumer = started(host.member()).await;
        let connections = || cluster.brokers().member_connections();
        let before = connections();
        host.fail(code, fault);
        sleep(35 * SECOND).await;
        host.heal();
        sleep(120 * SECOND).await;
        // Pulls have a connection of their own, which has no registration.
        assert_eq!(connections() == before, code == PULL, "{code} {fault:?}");
        assert_eq!(cluster.brokers().violations, [""; 0], "{code} {fault:?}");
        assert_eq!(cluster.brokers().ids("a"), [consumer.member_id()]);
        assert_eq!(owned(&consumer), [0, 1]);
    }
}

/// Delays after which a broker carries out a request that has timed out at 3 s.
const LATE: [Duration; 3] = [Duration::from_millis(3_500), Duration::from_secs(5), Duration::from_secs(7)];

#[tokio::test(start_paused = true)]
async fn a_late_unlock_removes_no_lock_that_is_relied_on() {
    for delay in sweep::cases(LATE) {
        let cluster = Cluster::with(2, 0);
        let host = cluster.host();
        let consumer = started(host.member().ordered()).await;
        sleep(SECOND).await;

        // The member gives queue 0 to Java, and its unlock is stuck at the broker.
        host.fail(UNLOCK, Fault::Delay(delay));
        cluster.brokers().other_members.push(JAVA.into());
        cluster.brokers().notify("a");
        assert!(within(SECOND, || !host.seen(UNLOCK).is_empty()).await);
        assert_eq!(owned(&consumer), [1]);

        // Java leaves, and the broker serves later requests at once. So a new lock could overtake the unlock.
        host.heal();
        cluster.brokers().other_members.clear();
        cluster.brokers().notify("a");
        let has_lock = || cluster.brokers().lock_holder(GROUP, &queue(0)) == Some(consumer.member_id());
        assert!(!within(20 * SECOND, || owned(&consumer).contains(&0) && !has_lock()).await, "{delay:?}");
        assert_eq!(owned(&consumer), [0, 1], "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_late_heartbeat_does_not_list_an_id_twice() {
    for delay in LATE {
        let cluster = Cluster::with(2, 0);
        let host = cluster.host();

        // The first heartbeat is stuck at the broker, so the member retires its connection as silent.
        host.fail(HEARTBEAT, Fault::Delay(delay));
        let consumer = host.member().build().unwrap();
        run(&consumer, |_| pending());
        assert!(within(SECOND, || !host.seen(HEARTBEAT).is_empty()).await);

        // The broker serves the next connection at once. So a new heartbeat could overtake the first one.
        host.heal();
        sleep(120 * SECOND).await;
        assert_eq!(cluster.brokers().violations, [""; 0], "{delay:?}");
        assert_eq!(cluster.brokers().ids("a"), [consumer.member_id()], "{delay:?}");
        assert_eq!(owned(&consumer), [0, 1], "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_queue_says_so_and_steps_in() {
    let (log, cluster) = (LogSink::install(), Cluster::with(1, 2));
    let mut members = [started(cluster.member()).await, started(cluster.member()).await];
    members.sort_by_key(|member: &GroupConsumer| member.member_id().to_owned());
    let [owner, spare] = members;
    receive(&owner).await.ack();
    assert!(receive_all(&spare).await.is_empty() && spare.assignment().is_empty());
    assert!(logged(&log, "more members than the topic has queues"));
    owner.shutdown(SECOND).await;
    assert_eq!(ack_all(&spare).await, [1]);
}

#[tokio::test(start_paused = true)]
async fn hooks_enclose_the_messages_of_a_queue_under_its_lock_and_may_panic() {
    let (log, cluster, events) = (LogSink::install(), Cluster::with(1, 1), Arc::new(Mutex::new(Vec::new())));
    let hook = |event| {
        let (events, cluster) = (events.clone(), cluster.clone());
        move |queues: &[MessageQueue]| {
            if queues.contains(&queue(0)) && cluster.brokers().lock_holder(GROUP, &queue(0)).is_some() {
                lock(&events).push(event);
            }
            panic!("a defect");
        }
    };
    let (before, processed) = (hook("before"), events.clone());
    let builder = cluster.member().ordered().on_assigned(hook("assigned")).on_revoked(hook("revoked"));
    let builder = builder.before_process(move |message, _| {
        if message.attempt() == 1 {
            before(&[queue(0)]);
        }
    });
    let consumer = builder.build().unwrap();
    run(&consumer, move |_| {
        let events = processed.clone();
        async move {
            sleep(5 * SECOND).await;
            lock(&events).push("processed");
            Ok(())
        }
    });
    sleep(3 * SECOND).await;
    assert!(consumer.shutdown(10 * SECOND).await.left);
    assert_eq!(*lock(&events), ["assigned", "before", "processed", "revoked"]);
    assert!(logged(&log, "on_assigned") && logged(&log, "on_revoked"));
}

#[tokio::test(start_paused = true)]
async fn a_member_commits_and_leaves_after_a_proxy_has_left_requests_unanswered() {
    let cluster = Cluster::with(1, 2);
    let host = cluster.host();
    let client =
        rocketmq_client::Client::builder().namesrv("a:1").connector(Arc::new(host.clone())).build().unwrap();
    let consumer = started(member(&client)).await;
    assert_eq!(ack_all(&consumer).await, [0, 1]);
    host.fail(ANY, Fault::Lose);
    sleep(12 * SECOND).await;
    host.heal();
    sleep(6 * SECOND).await;
    let report = consumer.shutdown(10 * SECOND).await;
    assert_eq!((report.uncommitted, report.left, cluster.committed(0)), (0, true, 2));
    assert_eq!(cluster.brokers().ids("a"), [""; 0]);
}

/// No broker announces new queues, so the members learn of them up to half a minute apart.
#[tokio::test(start_paused = true)]
#[ignore = "long: tests/run has it"]
async fn a_member_waits_for_an_owner_that_does_not_know_of_new_queues_yet() {
    let (log, cluster) = (LogSink::install(), Cluster::with(2, 0));
    let hosts = [cluster.host(), cluster.host()];
    let members = [started(hosts[0].member()).await, started(hosts[1].member()).await];
    sleep(5 * SECOND).await;
    let (early, late) = if owned(&members[0]) == [0] { (0, 1) } else { (1, 0) };
    hosts[late].path().has_stale_routes = true;
    (2..6).for_each(|id| cluster.fill(&queue(id), 0));
    assert!(within(35 * SECOND, || owned(&members[early]) == [0, 2]).await);
    sleep(4 * SECOND).await;
    hosts[late].path().has_stale_routes = false;
    assert!(within(35 * SECOND, || owned(&members[early]) == [0, 1, 2]).await);
    assert!(!owned(&members[late]).contains(&1) && !logged(&log, "has not released a queue"));
}

/// Work on a message from `receive` cannot be cancelled, and an ordered queue's next owner must not start
/// while it continues.
#[tokio::test(start_paused = true)]
async fn an_ordered_member_leaves_the_lock_of_a_message_in_progress_to_expire() {
    for order in Order::ALL {
        let cluster = Cluster::with(1, 1);
        let consumer = started(order.of(cluster.member()).handover_timeout(SECOND)).await;
        let _held = receive(&consumer).await;
        consumer.close();
        sleep(1_150 * MS).await;
        assert!(owned(&consumer).is_empty(), "{order:?}");
        sleep(5 * SECOND).await;
        let is_locked = cluster.brokers().locks.keys().any(|(_, locked)| *locked == queue(0));
        assert_eq!(is_locked, order != Order::Concurrent);
    }
}
