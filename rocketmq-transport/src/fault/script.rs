//! The faults of a server, and which of them applies next.

use std::{fmt, mem, net::SocketAddr, sync::Arc, task::Waker};

use super::{
    definition::{ConnectionFault, Fault, FaultKind, RequestFault, WrongOpaque},
    stream::{Abort, FaultyStream},
};
use crate::{
    codec::{Command, command::Opaque},
    core::sync::{Mutex, MutexGuard},
};

/// A server's ordered list of faults. Cheap to clone; clones share the same script.
///
/// Requires the `fault-script` feature.
///
/// Only the first matching fault is injected into a request, and later faults do not count that request. Two
/// faults with `times(1)` therefore apply one after the other. A connection gets all matching faults; if two
/// are of the same kind, the first wins.
///
/// Requests are counted in the order of arrival, over all connections.
#[derive(Clone, Default)]
pub struct FaultScript(Arc<Mutex<ScriptState>>);

#[derive(Default)]
struct ScriptState {
    faults: Vec<CountedFault>,
    struck: u64,
    /// The latest request, and the latest request on any other connection.
    latest: [Option<(SocketAddr, Opaque)>; 2],
    /// Listeners to wake when the script changes.
    listeners: Vec<Waker>,
}

struct CountedFault {
    fault: Fault,
    /// The number of requests or connections that were candidates for it.
    candidates: u64,
}

impl FaultScript {
    /// Creates a script from `faults`. An empty script has no effect.
    pub fn new(faults: impl IntoIterator<Item = Fault>) -> Self {
        let script = Self::default();
        script.set(faults);
        script
    }

    /// Replaces the faults and restarts the `skip` and `times` counts. Open connections keep their existing
    /// faults.
    pub fn set(&self, faults: impl IntoIterator<Item = Fault>) {
        let faults = faults.into_iter().map(|fault| CountedFault { fault, candidates: 0 }).collect();
        let mut state = self.lock();
        let replaced = mem::replace(&mut state.faults, faults);
        let listeners = mem::take(&mut state.listeners);
        drop(state);
        drop(replaced);
        listeners.into_iter().for_each(Waker::wake);
    }

    /// How many times a fault has been injected, including faults that have since been replaced.
    #[must_use]
    pub fn struck(&self) -> u64 {
        self.lock().struck
    }

    /// Applies the connection faults to `stream`, the server's end of a new connection.
    ///
    /// Servers do this themselves. Call it for peers that are not a [`Server`](crate::Server).
    #[must_use]
    pub fn wrap<S: Abort>(&self, stream: S) -> FaultyStream<S> {
        FaultyStream::new(stream, self.next_for_connection())
    }

    /// Whether new connections are to be refused. `waker` is woken when the script changes.
    pub(super) fn refuses(&self, waker: &Waker) -> bool {
        let mut state = self.lock();
        if !state.listeners.iter().any(|known| known.will_wake(waker)) {
            state.listeners.push(waker.clone());
        }
        state
            .faults
            .iter()
            .any(|counted| counted.fault.kind == FaultKind::Connection(ConnectionFault::Refuse))
    }

    /// The fault of a request that has just arrived.
    pub(super) fn next_for_request(&self, request: &Command, remote: SocketAddr) -> Option<RequestFault> {
        let mut state = self.lock();
        if state.latest[0].is_some_and(|(latest, _)| latest != remote) {
            state.latest[1] = state.latest[0];
        }
        state.latest[0] = Some((remote, request.opaque()));
        let next = state.faults.iter_mut().find_map(|counted| match &counted.fault.kind {
            FaultKind::Request(code, fault)
                if code.is_none_or(|code| code == request.code()) && counted.fault.selects(request) =>
            {
                let fault = fault.clone();
                counted.count().then_some(fault)
            }
            FaultKind::Request(..) | FaultKind::Connection(_) => None,
        });
        state.struck += u64::from(next.is_some());
        next
    }

    /// The opaque to send in place of `opaque`.
    pub(super) fn wrong_opaque(&self, wrong: WrongOpaque, opaque: Opaque, remote: SocketAddr) -> Opaque {
        let foreign = || {
            let latest = self.lock().latest;
            latest.into_iter().flatten().find(|(other, _)| *other != remote).map(|(_, opaque)| opaque)
        };
        match wrong {
            WrongOpaque::Foreign => foreign(),
            WrongOpaque::Unknown => None,
        }
        .unwrap_or(Opaque(!opaque.0))
    }

    fn next_for_connection(&self) -> Vec<ConnectionFault> {
        let mut state = self.lock();
        let mut next = Vec::new();
        for counted in &mut state.faults {
            if let FaultKind::Connection(fault) = &counted.fault.kind
                && *fault != ConnectionFault::Refuse
            {
                let fault = fault.clone();
                next.extend(counted.count().then_some(fault));
            }
        }
        state.struck += next.len() as u64;
        next
    }

    /// Ignores poisoning: no change of the state can panic half done.
    fn lock(&self) -> MutexGuard<'_, ScriptState> {
        self.0.lock()
    }
}

impl fmt::Debug for FaultScript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        let faults = Vec::from_iter(state.faults.iter().map(|counted| counted.fault.clone()));
        let struck = state.struck;
        drop(state);
        f.debug_struct("FaultScript").field("faults", &faults).field("struck", &struck).finish()
    }
}

impl Fault {
    /// Whether the header of `request` has the number that the fault is limited to.
    fn selects(&self, request: &Command) -> bool {
        self.field.is_none_or(|(selector, value)| {
            let has_value = |field: &&str| request.field(field).is_some_and(|text| text.parse() == Ok(value));
            selector.fields.iter().any(has_value)
        })
    }
}

impl CountedFault {
    /// Counts a matching request or connection, and returns whether to inject the fault.
    fn count(&mut self) -> bool {
        let index = self.candidates;
        self.candidates = index.saturating_add(1);
        index.checked_sub(self.fault.skip).is_some_and(|index| index < self.fault.times)
    }
}
