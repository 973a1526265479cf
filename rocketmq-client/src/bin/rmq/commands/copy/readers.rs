//! Reads the messages that the translation of offsets asks for. It uses none of the groups that are moved.

use std::{collections::BTreeMap, ops::Range};

use indicatif::ProgressBar;
use rocketmq_client::{
    Admin, AdminError, MessageQueue, QueuePage, ReceivedMessage,
    cli_bridge::{ReadAhead, copies::ORIGIN, scan},
};

use super::{
    cluster::Topic,
    origin::Origin,
    translation::{Entry, Originals, ReadSource, ReadTarget},
};

pub(super) struct SourceReader<'a> {
    admin: &'a Admin,
    /// By their stable names.
    queues: BTreeMap<MessageQueue, &'a MessageQueue>,
}

pub(super) fn originals<'a>(topic: &'a Topic<'_>) -> Originals<SourceReader<'a>> {
    let queues = topic.queues.iter().map(|queue| (topic.stable_name(queue), queue)).collect();
    let addresses = topic.brokers.iter().flat_map(|broker| broker.master.iter().chain(&broker.replicas));
    let hosts = addresses.filter_map(|address| address.parse().ok()).collect();
    Originals::new(SourceReader { admin: &topic.cluster.admin, queues }, hosts)
}

impl ReadSource for SourceReader<'_> {
    async fn first_from(&self, name: &MessageQueue, mut offset: i64) -> Result<Option<Origin>, AdminError> {
        let Some(queue) = self.queues.get(name) else { return Ok(None) };
        loop {
            let page = self.admin.read_queue(queue, offset).await?;
            if let Some((offset, message)) = headers(&page).find_map(|(offset, it)| Some((offset, it?))) {
                return Ok(Some(Origin { offset, ..Origin::of(name.clone(), message) }));
            }
            if page.next_offset <= offset {
                return Ok(None);
            }
            offset = page.next_offset;
        }
    }
}

pub(super) struct TargetReader<'a> {
    admin: &'a Admin,
    queue: &'a MessageQueue,
    pages: ReadAhead<'a>,
    bar: &'a ProgressBar,
    /// The position of the bar at offset 0.
    bar_start: u64,
}

impl<'a> TargetReader<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        range: &'a [(MessageQueue, Range<i64>); 1],
        bar: &'a ProgressBar,
    ) -> Self {
        Self { admin, queue: &range[0].0, pages: scan(admin, range, None), bar, bar_start: bar.position() }
    }
}

impl ReadTarget for TargetReader<'_> {
    async fn page(&mut self, mut offset: i64) -> Result<Vec<Entry>, AdminError> {
        loop {
            self.bar.set_position(self.bar_start.saturating_add(offset.unsigned_abs()));
            let page = self.pages.page(0, offset).await?;
            if !page.messages.is_empty() || page.next_offset <= offset {
                return Ok(entries(&page).collect());
            }
            // Messages have expired.
            offset = page.next_offset;
        }
    }

    async fn origin_at(&self, offset: i64) -> Result<Option<Origin>, AdminError> {
        let page = self.admin.read_queue(self.queue, offset).await?;
        Ok(entries(&page).next().filter(|(found, _)| *found == offset).and_then(|(_, origin)| origin))
    }
}

fn entries(page: &QueuePage) -> impl Iterator<Item = Entry> {
    headers(page)
        .map(|(offset, it)| (offset, it.and_then(|message| Origin::parse(message.property(ORIGIN)?))))
}

/// The offset of each message, and the message as far as it can be read. A corrupt one ends its page.
fn headers(page: &QueuePage) -> impl Iterator<Item = (i64, Option<&ReceivedMessage>)> {
    page.messages.iter().map(|message| match message {
        Ok(message) => (message.queue_offset(), Some(message)),
        Err(corrupt) => (page.next_offset - 1, corrupt.header()),
    })
}
