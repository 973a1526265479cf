//! Threads that acquire, release and wait for permits.

use std::{
    sync::Arc,
    task::{Context, Poll, Waker},
};

use loom::{
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    thread,
};
use tokio::time::Instant;

use super::{block_on, check};
use crate::core::{
    budget::{
        Acquire, AdmissionError, BudgetTree, Class, Limit, Limits, PeerBudget, Permit,
        fixture::{assert_idle, request_cost, uniform_limits},
    },
    deadline::RequestDeadline,
};

#[test]
fn two_threads_never_exceed_the_limit_and_release_everything() {
    check(|| {
        let tree = BudgetTree::new(uniform_limits(1, 100));
        let peer = Arc::new(tree.peer());
        let is_free = Arc::new(AtomicBool::new(true));
        let worker = {
            let peer = Arc::clone(&peer);
            let is_free = Arc::clone(&is_free);
            move || {
                if let Ok(mut permit) = peer.try_acquire(Class::Data, request_cost(100), now()) {
                    assert!(is_free.swap(false, SeqCst), "two threads hold the only permit");
                    let frame = permit.split_bytes(60);
                    is_free.store(true, SeqCst);
                    drop(permit);
                    drop(frame);
                }
            }
        };
        let other = thread::spawn(worker.clone());
        worker();
        other.join().unwrap();
        assert_idle(&tree, &peer);
    });
}

#[test]
fn the_parts_of_a_permit_can_be_released_by_different_threads() {
    check(|| {
        let tree = BudgetTree::new(uniform_limits(1, 100));
        let peer = tree.peer();
        let mut permit =
            peer.try_acquire(Class::Data, request_cost(100), now()).expect("the budget is empty");
        let frame = permit.split_bytes(60);
        let writer = thread::spawn(move || drop(frame));
        let keeper = thread::spawn(move || drop(peer));
        drop(permit);
        writer.join().unwrap();
        keeper.join().unwrap();
        assert!(tree.used().is_idle());
        assert_eq!(tree.peer_count(), 0);
    });
}

#[test]
fn a_release_always_wakes_the_waiter() {
    check(|| {
        let tree = BudgetTree::new(uniform_limits(1, 100));
        let peer = Arc::new(tree.peer());
        let mut held = peer.try_acquire(Class::Data, request_cost(100), now()).expect("the budget is empty");
        let waiter = {
            let peer = Arc::clone(&peer);
            thread::spawn(move || wait(&mut acquire_data(&peer, 100)))
        };
        let frame = held.split_bytes(50);
        drop(held);
        drop(frame);
        drop(waiter.join().unwrap());
        assert_idle(&tree, &peer);
    });
}

#[test]
fn dropping_a_waiter_while_it_is_woken_wakes_the_next_one() {
    check(|| {
        let tree = BudgetTree::new(uniform_limits(1, 100));
        let peer = Arc::new(tree.peer());
        let held = peer.try_acquire(Class::Data, request_cost(1), now()).expect("the budget is empty");
        let dropped = {
            let peer = Arc::clone(&peer);
            thread::spawn(move || drop(poll_once(&mut acquire_data(&peer, 1))))
        };
        let waiting = {
            let peer = Arc::clone(&peer);
            thread::spawn(move || drop(wait(&mut acquire_data(&peer, 1))))
        };
        drop(held);
        dropped.join().unwrap();
        waiting.join().unwrap();
        assert_idle(&tree, &peer);
    });
}

#[test]
fn waiters_of_two_peers_are_both_served_while_a_third_peer_acquires_and_releases() {
    check(|| {
        let client = Limit { requests: 1, bytes: 100 };
        let tree = BudgetTree::new(Limits { client, ..uniform_limits(1, 100) });
        let held = tree.retain(100, now).expect("the budget is empty");
        let tree = tree.clone();
        let waiters = [(); 2].map(|()| {
            let tree = tree.clone();
            thread::spawn(move || {
                let peer = tree.peer();
                drop(wait(&mut acquire_data(&peer, 100)));
            })
        });
        drop(held);
        let third = tree.peer();
        drop(third.try_acquire(Class::LongPoll, request_cost(100), now()));
        for waiter in waiters {
            waiter.join().unwrap();
        }
        assert_idle(&tree, &third);
    });
}

fn acquire_data(peer: &PeerBudget, bytes: u64) -> Acquire<'_> {
    Acquire::new(peer, Class::Data, request_cost(bytes), RequestDeadline::never())
}

fn wait(acquire: &mut Acquire<'_>) -> Permit {
    block_on(|cx| acquire.poll_acquire(cx, now())).expect("neither expired nor too large")
}

fn poll_once(acquire: &mut Acquire<'_>) -> Poll<Result<Permit, AdmissionError>> {
    acquire.poll_acquire(&Context::from_waker(Waker::noop()), now())
}

/// No deadline expires in these models, so the instants do not matter.
fn now() -> Instant {
    Instant::now()
}
