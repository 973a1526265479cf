//! One topic of a member.

use std::sync::Arc;

use super::{settings::GroupSettings, statistics::TopicStatistics};
use crate::{
    consumer::{
        fetch::fetcher::Fetcher,
        handler::{message_log::MessageLog, observed_process::ProcessObserver, report::Counters},
        retry::RetrySender,
    },
    message::queue::RETRY_PREFIX,
    observe::GroupMetrics,
};

/// What the queues and the messages of a topic need.
pub(super) struct GroupTopic {
    pub(super) name: Arc<str>,
    pub(super) fetcher: Arc<Fetcher>,
    pub(super) log: Arc<MessageLog>,
    pub(super) observer: ProcessObserver,
    pub(super) metrics: GroupMetrics,
    pub(super) statistics: TopicStatistics,
    pub(super) retries: RetrySender,
    // Those of the member.
    pub(super) settings: Arc<GroupSettings>,
    pub(super) counters: Counters,
}

impl GroupTopic {
    pub(super) fn new(fetcher: Fetcher, settings: Arc<GroupSettings>, counters: Counters) -> Self {
        let (client, group, name) =
            (&fetcher.client, &fetcher.settings.group, Arc::clone(&fetcher.settings.topic));
        Self {
            log: MessageLog::new(Arc::clone(group), Arc::clone(&name), client.tasks.clone()),
            observer: ProcessObserver::new(
                fetcher.observer.clone(),
                Arc::clone(group),
                settings.before_process.clone(),
                client.trace.clone(),
            ),
            metrics: GroupMetrics::new(&name, group),
            statistics: TopicStatistics::new(),
            retries: RetrySender::new(Arc::clone(client), Arc::clone(group)),
            fetcher: Arc::new(fetcher),
            name,
            settings,
            counters,
        }
    }

    pub(super) fn is_retry(&self) -> bool {
        self.name.starts_with(RETRY_PREFIX)
    }
}
