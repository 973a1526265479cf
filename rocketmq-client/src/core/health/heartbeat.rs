//! The heartbeats of a client.

use std::{collections::HashSet, pin::pin, time::Duration};

use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval_at},
};

use super::{monitor::HealthMonitor, ping::ping_proxies};
use crate::core::registration::{Confirmation, Registration};

/// Registers the groups of a client with each broker that appears in a route, and with all brokers every [`INTERVAL`],
/// and at once when a producer or a consumer joins the client. Never ends.
///
/// A broker that does not respond is probed, so that a producer notices a hanging broker even if it is idle or sends
/// one-way messages. So are all brokers behind a proxy, which answers heartbeats itself.
pub(crate) async fn send_heartbeats(
    registration: Registration,
    brokers: HealthMonitor,
    min_silence: Duration,
) {
    let mut interval = interval_at(Instant::now() + INTERVAL, INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut members, mut subscriptions) =
        (registration.members.subscribe(), registration.subscriptions.changes());
    let mut registered = HashSet::new();
    // Each request has a timeout, and none delays the registration with a new broker.
    let (mut requests, mut checks) = (JoinSet::new(), JoinSet::new());
    let proxies = watch::Sender::new(HashSet::new());
    let mut pings = pin!(ping_proxies(registration.clone(), proxies.subscribe(), min_silence));
    loop {
        tokio::select! {
            () = &mut pings => unreachable!("the sender of the proxies is alive"),
            _ = interval.tick() => registered.clear(),
            Ok(()) = members.changed() => registered.clear(),
            Ok(()) = subscriptions.changed() => registered.clear(),
            () = registration.routes.changed() => {}
            changes = registration.other_members.changes() => {
                for (broker, group) in changes {
                    let registration = registration.clone();
                    checks.spawn(async move { registration.check_members(&broker, &group).await });
                }
                continue;
            }
            Some(_) = checks.join_next() => continue,
            Some(request) = requests.join_next() => {
                if let Ok((broker, confirmation)) = request && (confirmation == Confirmation::Silent || proxies.borrow().contains(&broker)) {
                    brokers.request_probe(&broker);
                }
                continue;
            }
        }
        proxies.send_replace(registration.routes.proxies());
        if registration.groups().is_empty() {
            continue;
        }
        let masters = registration.masters();
        for broker in masters.difference(&registered).cloned() {
            let registration = registration.clone();
            requests.spawn(async move {
                let confirmation = registration.register(&broker).await;
                (broker, confirmation)
            });
        }
        registered = masters;
    }
}

/// The interval of heartbeats. Brokers remove a client after 120 s without one.
const INTERVAL: Duration = Duration::from_secs(30);
