//! Keeping a proxy connection alive while one of the brokers behind it does not respond.

use std::{collections::BTreeSet, time::Duration};

use rocketmq_transport::{InFlightRequest, Peer, RequestDeadline, Transport};
use tokio::{sync::watch, time::sleep};

use super::probe::probe;
use crate::runtime::futures::join_all;

/// Pings each of `proxies` that is quiet while a request to it is about to time out. Returns when the sender
/// of `proxies` is dropped.
///
/// The transport retires a connection that had no response in the `min_silence` before a timeout. Behind a
/// proxy, that may be the fault of one broker. The proxy answers pings itself, so the connection is kept if
/// it works.
pub(crate) async fn ping_proxies(
    transport: &Transport,
    mut proxies: watch::Receiver<BTreeSet<Peer>>,
    min_silence: Duration,
) {
    let interval = (min_silence / 4).max(MIN_INTERVAL);
    let is_due = |request: &InFlightRequest| match request.stage {
        Some(_) => request.budget_left < min_silence,
        // A tombstone: the request was abandoned, but the transport still checks for silence later.
        None => request.age < min_silence.saturating_mul(4),
    };
    while proxies.wait_for(|proxies| !proxies.is_empty()).await.is_ok() {
        sleep(interval).await;
        let mut quiet = proxies.borrow().clone();
        quiet.retain(|proxy| transport.needs_check(proxy, interval));
        if quiet.is_empty() {
            continue;
        }
        let requests = transport.in_flight(MAX_REQUESTS).requests;
        quiet.retain(|proxy| {
            let current = transport.generation(proxy);
            requests.iter().any(|request| Some(request.generation) == current && is_due(request))
        });
        let deadline = RequestDeadline::after(min_silence);
        join_all(quiet.iter().map(|proxy| probe(transport, proxy, deadline))).await;
    }
}

const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// The maximum number of requests that one pass looks at.
const MAX_REQUESTS: usize = 4_096;
