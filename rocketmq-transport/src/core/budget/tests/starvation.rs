//! No waiter starves while others take and release permits.

use std::{mem, task::Poll};

use proptest::prelude::*;

use super::*;

/// A user that acquires a permit as soon as it can, holds it for some rounds, releases it, and starts again.
#[derive(Clone, Debug)]
struct User {
    method: Method,
    class: Class,
    peer: usize,
    bytes: u64,
    rounds: usize,
}

/// How a user acquires its permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Method {
    Retain,
    TryAcquire,
    Wait,
}

enum UserState<'a> {
    Idle,
    Waiting(TestWaiter<'a>),
    /// The permit and the round in which it is released.
    Holding(Permit, usize),
}

impl UserState<'_> {
    /// Releases a permit that is due in `round`. Returns whether there was one.
    fn release_due(&mut self, round: usize) -> bool {
        match mem::replace(self, UserState::Idle) {
            UserState::Holding(permit, until) if until <= round => {
                drop(permit);
                true
            }
            other => {
                *self = other;
                false
            }
        }
    }
}

fn user() -> impl Strategy<Value = User> {
    let method = prop::sample::select(vec![Method::Retain, Method::TryAcquire, Method::Wait]);
    let class = prop::sample::select(Class::ALL.to_vec());
    (method, class, 0..PEERS, 1u64..=60, 1usize..4).prop_map(|(method, class, peer, bytes, rounds)| User {
        method,
        class,
        peer,
        bytes,
        rounds,
    })
}

impl User {
    /// Acquires a permit if the user has none and the budget admits it.
    fn acquire<'a>(
        &self,
        state: &mut UserState<'a>,
        tree: &BudgetTree,
        peers: &'a [PeerBudget],
        round: usize,
    ) {
        let peer = &peers[self.peer];
        let acquired = match state {
            UserState::Holding(..) => return,
            UserState::Waiting(waiter) => waiter.was_woken().then(|| waiter.result().expect("no deadline")),
            UserState::Idle => match self.method {
                Method::Retain => tree.retain(self.bytes, Instant::now).ok(),
                Method::TryAcquire => try_acquire(peer, self.class, self.bytes).ok(),
                Method::Wait => {
                    let mut waiter = TestWaiter::new(peer, self.class, self.bytes);
                    let polled = waiter.poll(Instant::now());
                    *state = UserState::Waiting(waiter);
                    match polled {
                        Poll::Ready(acquired) => Some(acquired.expect("every limit is larger")),
                        Poll::Pending => None,
                    }
                }
            },
        };
        if let Some(permit) = acquired {
            *state = UserState::Holding(permit, round + self.rounds);
        }
    }
}

/// The number of rounds until a waiter for `bytes` is woken, if all `users` try to acquire after each
/// release; `None` if it starves.
fn rounds_until_served(users: &[User], class: Class, bytes: u64) -> Option<usize> {
    let tree = BudgetTree::new(LIMITS);
    let peers: Vec<_> = (0..PEERS).map(|_| tree.peer()).collect();
    let mut states: Vec<_> = users.iter().map(|_| UserState::Idle).collect();
    users.iter().zip(&mut states).for_each(|(user, state)| user.acquire(state, &tree, &peers, 0));
    let mut waiter = TestWaiter::new(&peers[0], class, bytes);
    if !waiter.is_pending() {
        return Some(0);
    }
    let max_rounds = 4 * (users.len() + 1).pow(2);
    (1..=max_rounds).find(|round| {
        for index in 0..users.len() {
            if states[index].release_due(*round) {
                let users = users.iter().zip(&mut states);
                users.for_each(|(user, state)| user.acquire(state, &tree, &peers, *round));
            }
        }
        waiter.was_woken()
    })
}

#[test]
fn two_users_that_retain_40_of_100_bytes_in_turn_do_not_starve_a_waiter_for_70() {
    let user = |rounds| User { method: Method::Retain, class: Class::Data, peer: 1, bytes: 40, rounds };
    assert!(rounds_until_served(&[user(2), user(3)], Class::Data, 70).is_some());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn no_waiter_starves_under_random_load(
        users in prop::collection::vec(user(), 1..8),
        class in prop::sample::select(Class::ALL.to_vec()),
        bytes in 1u64..=80,
    ) {
        prop_assert!(rounds_until_served(&users, class, bytes).is_some(), "the waiter starves");
    }
}

const PEERS: usize = 3;
const LIMITS: Limits = Limits {
    client: Limit { requests: 4, bytes: 100 },
    peer: Limit { requests: 3, bytes: 90 },
    control: Limit { requests: 2, bytes: 80 },
    data: Limit { requests: 2, bytes: 80 },
    long_poll: Limit { requests: 2, bytes: 80 },
};
