//! The tasks that report the routes of a member's topics to its main task.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use super::member::Member;
use crate::{
    cluster::time_limit::TimeLimit,
    consumer::{fetch::fetcher::Topic, long_poll::MIN_PAUSE, route_watcher::RouteWatcher},
    protocol::route::TopicRoute,
    runtime::time::Backoff,
};

/// Periodically reports the route of the topic with this index. Never returns.
pub(super) async fn follow(member: Arc<Member>, topic: usize, report: impl Fn(Arc<TopicRoute>)) {
    let topic = &member.fetcher.topics[topic];
    if topic.settings.is_optional {
        return follow_retries(&member, topic, report).await;
    }
    let mut watcher = RouteWatcher::new(&member.client.routes, &topic.monitor);
    loop {
        let route = watcher.next(&member.fetcher.window).await;
        report(route);
        topic.monitor.sources_added();
        sleep(CACHE_CHECK).await;
        watcher.check_now();
    }
}

/// Watches the retry topic, which may be missing at first. A broker creates it at the first heartbeat, or at
/// the first failed message if it is behind the proxy.
async fn follow_retries(member: &Member, topic: &Topic, report: impl Fn(Arc<TopicRoute>)) {
    let routes = &member.client.routes;
    let mut pauses = Backoff::new(MIN_PAUSE, RETRY_LOOKUP);
    let is_complete = |route: &TopicRoute| {
        let mut brokers = member.subscribed().flat_map(|topic| routes.brokers(&topic.name));
        brokers.all(|broker| route.lists(&broker.name))
    };
    topic.monitor.sources_added();
    loop {
        let route = routes.whole(&topic.name, TimeLimit::Silence, &is_complete).await.ok();
        let pause = if route.as_deref().is_some_and(is_complete) { CACHE_CHECK } else { pauses.next() };
        if let Some(route) = route {
            topic.monitor.set_route(&route);
            report(route);
        }
        sleep(pause).await;
    }
}

/// How often the cached route is read.
const CACHE_CHECK: Duration = Duration::from_secs(1);
/// The longest backoff between lookups of the retry topic: half of the broker's first retry delay.
const RETRY_LOOKUP: Duration = Duration::from_secs(5);
