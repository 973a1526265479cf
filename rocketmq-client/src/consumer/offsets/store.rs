//! Reads and writes a consumer's committed offsets, at the brokers or in a local file. Used to find start
//! offsets, to commit, and to check for resets.
//!
//! A static topic's queue may have moved since the consumer took it. Its offset is then read and written at
//! the new broker.

mod file;
mod replicas;

use std::sync::Arc;

use rocketmq_transport::{Certainty, Excerpt, Peer};
use tokio::time::Instant;

pub(crate) use self::file::OffsetFile;
use self::replicas::{ReplicaCopies, create_group, is_unknown_group};
use crate::{
    cluster::brokers::address_check::OptionalAddressCheck,
    core::ClientCore,
    message::queue::MessageQueue,
    offsets::{OffsetError, OffsetResults, Offsets},
    protocol::offsets::committed_offset::Uncommitted,
    runtime::futures::{BoxFuture, boxed},
};

/// One consumer's offset storage. It keeps the client alive.
#[derive(Debug)]
pub(crate) struct OffsetStore {
    pub(crate) client: Arc<ClientCore>,
    pub(crate) group: Arc<str>,
    /// The handle for offset reads. It does not log failures, because the caller reports them. Reads go to a
    /// replica while the master is down.
    pub(crate) offsets: Offsets,
    pub(crate) file: Option<Arc<OffsetFile>>,
    replicas: Arc<ReplicaCopies>,
}

/// The outcome of writing one offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    Stored,
    /// The broker ignored the commit, because it has not yet reported a pending reset to a pull.
    Ignored,
    /// The write failed with this error. The certainty says whether the offset may be stored anyway.
    Failed(Certainty, Arc<str>),
}

impl Written {
    pub(crate) fn of(result: Result<&(), &OffsetError>) -> Self {
        match result {
            Ok(()) => Self::Stored,
            Err(error) if error.is_ignored_commit() => Self::Ignored,
            Err(error) => Self::Failed(error.certainty(), error.to_string().into()),
        }
    }
}

impl OffsetStore {
    pub(crate) fn new(
        client: Arc<ClientCore>,
        group: Arc<str>,
        file: Option<Arc<OffsetFile>>,
        address_check: OptionalAddressCheck,
    ) -> Self {
        let replicas = Arc::new(ReplicaCopies::new(&client, &group, address_check.clone()));
        Self {
            offsets: Offsets::internal(Arc::clone(&client))
                .unlogged()
                .with_replicas()
                .for_consumers_of(&group, address_check),
            client,
            group,
            file,
            replicas,
        }
    }

    /// Whether the offset of `queue` would come from a replica, where it may be outdated or missing.
    pub(crate) fn lacks_master(&self, queue: &MessageQueue) -> bool {
        let routes = &self.client.routes;
        self.file.is_none() && routes.lacks_master(queue.topic(), routes.current(queue).broker())
    }

    /// Whether the offsets are kept in a file, and it has one for any queue of `topic`.
    pub(super) fn has_file_for(&self, topic: &str) -> bool {
        self.file.as_ref().is_some_and(|file| !file.brokers(topic).is_empty())
    }

    /// Reads the committed offset of each queue. `otherwise` selects what brokers return for a queue without
    /// one.
    pub(crate) fn read(
        &self,
        otherwise: Uncommitted,
        queues: Vec<MessageQueue>,
    ) -> BoxFuture<'_, Vec<Result<Option<i64>, OffsetError>>> {
        boxed(async move {
            match &self.file {
                Some(file) => queues.iter().map(|queue| Ok(self.read_file(file, queue))).collect(),
                None => self
                    .offsets
                    .committed_or(
                        otherwise,
                        &self.group,
                        queues.iter().map(|queue| self.client.routes.current(queue)).collect::<Vec<_>>(),
                    )
                    .await
                    .into_iter()
                    .map(|(_, offset)| offset)
                    .collect(),
            }
        })
    }

    /// Reads an offset from the file. Warns if it may be missing because the file is from another cluster, or
    /// because brokers were renamed.
    fn read_file(&self, file: &OffsetFile, queue: &MessageQueue) -> Option<i64> {
        if let Some(offset) = file.offset(queue) {
            return Some(offset);
        }
        let topic = queue.topic();
        if self.client.routes.is_static(topic) {
            return file.offset_by_number(queue);
        }
        let route = self.client.routes.cached_whole(topic)?;
        let mut brokers = file.brokers(topic);
        brokers.retain(|broker| route.queue_datas.iter().all(|known| known.broker_name != *broker));
        if !brokers.is_empty() && self.client.log.is_due(&format!("file {} {topic}", self.group)) {
            tracing::warn!(
                target: "rocketmq::offset_file", event = "offset_file_mismatch", group = %self.group,
                file = ?file.path, topic, brokers = %Excerpt::text(Vec::from_iter(brokers).join(",")),
                "the file has offsets for brokers that are not in the route, and lacks one for a queue that \
                 is: messages may be redelivered"
            );
        }
        None
    }

    /// Stores `offsets` in the file if there is one, and otherwise at the brokers. Failures are logged.
    pub(crate) fn write(&self, offsets: Vec<(MessageQueue, i64)>) -> BoxFuture<'_, OffsetResults<()>> {
        boxed(async move {
            let began = Instant::now();
            let written = match &self.file {
                _ if offsets.is_empty() => Ok(()),
                Some(file) => self.write_file(file, offsets.clone()).await,
                None => return self.commit(offsets).await,
            };
            let results = offsets.into_iter().map(|(queue, _)| (queue, written.clone()));
            OffsetResults::of_commit(results, began.elapsed())
        })
    }

    async fn write_file(
        &self,
        file: &Arc<OffsetFile>,
        offsets: Vec<(MessageQueue, i64)>,
    ) -> Result<(), OffsetError> {
        let is_static = |topic: &str| self.client.routes.is_static(topic);
        let Err(error) = Arc::clone(file).store(offsets, is_static).await else { return Ok(()) };
        if self.client.log.is_due(&format!("file {}", self.group)) {
            tracing::warn!(
                event = "offset_file_write_failed", group = %self.group, file = ?file.path, %error,
                "the offsets file could not be written; messages will be redelivered after a restart"
            );
        }
        Err(OffsetError::File(Arc::new(error)))
    }

    /// Commits `offsets` at the masters, and copies the confirmed offsets to the replicas in the background.
    /// Failures are logged.
    ///
    /// Unconfirmed offsets are not copied: if the master is gone, a replica may have been elected and may
    /// store different messages below the offset.
    pub(crate) async fn commit(&self, offsets: Vec<(MessageQueue, i64)>) -> OffsetResults<()> {
        let calls = self.offsets.clone().repeated();
        let current = |(queue, offset): (MessageQueue, i64)| (self.client.routes.current(&queue), offset);
        let offsets = Vec::from_iter(offsets.into_iter().map(current));
        let results = calls.commit(&self.group, offsets.clone()).await;
        let confirmed = offsets.into_iter().zip(results.iter()).filter(|(_, (_, result))| result.is_ok());
        self.copy_to_replicas(confirmed.map(|(offset, _)| offset));
        results
    }

    /// Stores a group's first offsets. Brokers that do not know the group yet are made to create it.
    pub(super) fn write_first(&self, offsets: Vec<(MessageQueue, i64)>) -> BoxFuture<'_, ()> {
        boxed(async move {
            if self.file.is_some() {
                return drop(self.write(offsets).await);
            }
            self.copy_to_replicas(offsets.clone());
            let results = self.offsets.commit(&self.group, offsets.clone()).await;
            let is_unknown = |result: &Result<(), _>| matches!(result, Err(OffsetError::Operation(error)) if is_unknown_group(error));
            let refused = Vec::from_iter(
                offsets
                    .into_iter()
                    .zip(results)
                    .filter(|(_, (_, result))| is_unknown(result))
                    .map(|(offset, _)| offset),
            );
            for of_broker in refused.chunk_by(|(one, _), (other, _)| one.broker() == other.broker()) {
                let routes = &self.client.routes;
                let queue = &of_broker[0].0;
                if let Some(master) = routes.master(queue.topic(), queue.broker()) {
                    create_group(&self.client.transport, routes, &master, &self.group, queue).await;
                    drop(self.offsets.commit(&self.group, of_broker.to_vec()).await);
                }
            }
        })
    }

    fn copy_to_replicas(&self, offsets: impl IntoIterator<Item = (MessageQueue, i64)>) {
        self.replicas.add(offsets.into_iter().map(|(queue, offset)| (queue, offset, None)));
    }

    /// Copies each offset to the server that delivered the preceding messages, if that server is a replica.
    pub(crate) fn copy_to_servers(&self, offsets: Vec<(MessageQueue, i64, Peer)>) {
        if self.file.is_none() {
            self.replicas
                .add(offsets.into_iter().map(|(queue, offset, server)| (queue, offset, Some(server))));
        }
    }

    /// Waits until all pending copies to replicas have completed or failed.
    pub(crate) async fn flush(&self) {
        self.replicas.flush().await;
    }
}
