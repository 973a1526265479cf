//! How a consumer notices that a queue has lost messages, and where it continues.
//!
//! After a crash or an election, and in a topic that was created again, new messages get the offsets of lost ones. A consumer that went on at
//! its offset would skip the new ones.
//!
//! | evidence | when the consumer looks | where the queue continues |
//! |---|---|---|
//! | The offset is before the start of the queue: messages have expired. | Each response tells. | at the first stored message |
//! | The offset is past the end of the queue. | Each response tells. | at the first new message |
//! | Another message has the offset of the last one that was pulled. | Before a pull that follows a failure, a change of the server, or a gap: [`LossWatch::before_pull`]. | at the first new message |
//! | The queue has no message as old as one that was pulled. | Every few seconds after new messages, if the queue begins at 0: [`LossWatch::run`]. | at the first new message |
//!
//! The last row is for a topic that is created again and outgrows the offset during one pull. No request fails then. The queues at one
//! broker [share](super::topic_age) that check.
//!
//! A response only counts as evidence once the [`identity`] of its server is verified.
//!
//! *The first new message* is the first one that was stored after the message that is gone. If the consumer has pulled none, as at its start,
//! [`first_after_outage`] decides. Both searches use only pulls, so they need no further right.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rocketmq_transport::Peer;
use tokio::time::{Instant, sleep};

use super::{
    buffer::{EntryContent, Epoch, QueueState, StoredMessage},
    contact::Contact,
    fetcher::Queue,
    identity,
    request::PullTarget,
    topic_age::TopicAge,
};
use crate::{
    cluster::{
        optional::{is_unserved, optional_call},
        queue_offsets::QueueOffsets,
        time_limit::MAX_SILENCE,
    },
    consumer::{
        error::ReceiveError,
        filter::MessageFilter,
        long_poll::MIN_PAUSE,
        offsets::{
            position::{InvalidOffset, QueuePosition, log_move},
            search::{Master, Origin, first_after_outage, first_new},
        },
    },
    error::operation::OperationError,
    protocol::{consume::pull::PullResponse, offsets::offset::SearchOffset},
    runtime::{futures::boxed, sync::Mutex, time::Backoff},
};

/// Watches one queue for lost messages. The task of the queue owns it, and shares it between the pulls and [`run`](Self::run).
pub(super) struct LossWatch<'a> {
    queue: &'a Queue,
    known: Mutex<KnownMessages>,
    contact: Arc<Contact>,
}

/// What the pulls have seen of the queue since its last seek.
#[derive(Clone, Debug, Default)]
struct KnownMessages {
    seek: Option<Epoch>,
    /// When the first message that was pulled had been stored. The checks have shown that `checked` is in the same topic.
    first_stored_at: Option<SystemTime>,
    /// The last message that was pulled.
    last: Option<StoredMessage>,
    /// The message up to which no loss is possible. If the queue still has it, the queue has lost none up to `last` either.
    checked: Option<StoredMessage>,
    /// Whether the broker has refused the check before a pull. Only a read of `checked` makes up for that.
    needs_read: bool,
    /// The server and the time of the last response, if no request has failed since.
    contact: Option<(Peer, Instant)>,
}

/// What the pulls report and ask.
impl<'a> LossWatch<'a> {
    pub(super) fn new(queue: &'a Queue) -> Self {
        Self {
            queue,
            known: Mutex::default(),
            contact: queue.topic().contacts.with(queue.name.shared_broker()),
        }
    }

    /// Forgets the known messages if the queue has been moved. Called before the first pull of each epoch.
    pub(super) fn begin_epoch(&self) {
        let seek = self.queue.read(|state| state.cursor.seek_epoch());
        let mut known = self.known.lock();
        if known.seek != seek {
            *known = KnownMessages { seek, ..KnownMessages::default() };
        }
    }

    /// Records a response of `server`, with the first and the last of its messages.
    pub(super) fn pulled(
        &self,
        server: &Peer,
        response: &PullResponse,
        bounds: Option<(StoredMessage, StoredMessage)>,
        round_trip: Duration,
    ) {
        let now = Instant::now();
        self.contact.record(server, round_trip, now);
        let mut known = self.known.lock();
        known.contact = Some((server.clone(), now));
        if let Some((first, last)) = bounds {
            known.first_stored_at.get_or_insert(first.stored_at);
            let is_new_queue_possible = response.min_offset == 0 && known.last.is_some();
            known.checked = if is_new_queue_possible || known.needs_read {
                // These messages may be those of a new topic, which only the next check can tell.
                known.checked.or(Some(first))
            } else {
                Some(last)
            };
            known.last = Some(last);
        }
    }

    /// Records that a request has failed, or that the broker has left the route.
    pub(super) fn lose_contact(&self) {
        self.known.lock().contact = None;
        self.contact.lose();
    }

    /// Whether a pull at `server` would continue the pulls before it without a gap, and so needs no check.
    pub(super) fn has_contact(&self, server: &Peer) -> bool {
        match &self.known.lock().contact {
            Some((last, at)) if last == server => self.contact.lasts_since(server, *at),
            Some(_) | None => false,
        }
    }

    /// Reads the last message again if the contact was broken. Returns the response if that message is gone.
    ///
    /// A replica is checked, too, because it may have been elected since the route was read.
    pub(super) async fn before_pull(
        &self,
        target: &PullTarget<'_>,
    ) -> Result<Option<PullResponse>, OperationError> {
        let last = self.known.lock().last;
        let Some(last) = last else { return Ok(None) };
        if self.has_contact(&target.peer) {
            // The server cannot have restarted since its last response.
            return Ok(None);
        }
        match boxed(is_gone(target, last)).await {
            Err(error @ OperationError::Answer { .. }) => {
                // The flow control of cold data refuses old messages only. New ones must not wait for that.
                self.known.lock().needs_read = true;
                let Queue { fetcher, name, .. } = self.queue;
                if fetcher.client.log.is_first_of("read again", name.broker()) {
                    tracing::warn!(group = %fetcher.group, queue = %name, %error, "a message cannot be read again: lost messages are noticed once it can");
                }
                Ok(None)
            }
            checked => checked,
        }
    }

    /// Moves the queue away from `offset`, which is not in the range of the master's `response`, or follows a message that is gone.
    pub(super) async fn recover(
        &self,
        target: &PullTarget<'_>,
        offset: i64,
        response: PullResponse,
    ) -> Result<(), OperationError> {
        let (queue, epoch) = (self.queue, target.epoch);
        let PullResponse { min_offset: earliest, max_offset: latest, .. } = response;
        let is_in_queue = (earliest..=latest).contains(&offset);
        self.lose_contact();
        let last = self.known.lock().last;
        let read = |offset| async move { Ok(read_message(target, offset).await?.0) };
        let next_offset = match (queue.fetcher.settings.invalid_offset, last) {
            (InvalidOffset::Fail, _) if !is_in_queue => {
                let error =
                    ReceiveError::InvalidOffset { queue: queue.name.clone(), offset, earliest, latest };
                tracing::warn!(%error, "a consumer receives no more messages of a queue");
                queue.update(|state| state.fail(epoch, EntryContent::Failure(Box::new(error))));
                return Ok(());
            }
            (InvalidOffset::Latest, _) if !is_in_queue => latest,
            _ if offset < earliest => earliest,
            (_, Some(last)) => first_new(earliest..latest, read, |it| it.stored_at > last.stored_at).await?,
            (_, None) => {
                let master = Master::ask(&queue.fetcher.client, &target.peer, &queue.name);
                first_after_outage(offset, earliest..latest, master, read).await?
            }
        };
        if offset < earliest {
            self.skip(epoch, offset, next_offset);
        } else {
            self.rewind(epoch, offset, next_offset).await;
        }
        Ok(())
    }

    /// Passes the messages from `offset` on, which the broker has deleted.
    fn skip(&self, epoch: Epoch, offset: i64, next_offset: i64) {
        if self.queue.update(|state| state.cursor.begin_at(epoch, next_offset)) == Some(true) {
            self.queue.fetcher.skipped.fetch_add(next_offset.abs_diff(offset.max(0)), Relaxed);
            log_move(&self.queue.name, Some(offset), next_offset, "deleted");
        }
    }

    /// Goes back from `offset` to `next_offset`, or to the first unfinished message if that comes earlier.
    async fn rewind(&self, epoch: Epoch, offset: i64, next_offset: i64) {
        // The buffer may have the only copies of its messages.
        while self.queue.buffered() > 0 {
            sleep(MIN_PAUSE).await;
        }
        let rewind = |state: &mut QueueState| {
            if state.cursor.epoch() != epoch {
                // The queue has been moved or given up meanwhile.
                return None;
            }
            let next_offset = state.offset()?.min(next_offset);
            state.seek(QueuePosition::Offset(next_offset));
            Some(next_offset)
        };
        if let Some(next_offset) = self.queue.update(rewind).flatten() {
            self.queue.fetcher.truncated.fetch_add(1, Relaxed);
            log_move(&self.queue.name, Some(offset), next_offset, "truncated");
        }
    }
}

/// When a queue may search by time again, after its broker has not served that.
struct Searches {
    next: Instant,
    pauses: Backoff,
}

/// The checks beside the pulls.
impl LossWatch<'_> {
    /// Checks the messages that were pulled since the last round. After a failure, the next round asks again. Never ends.
    pub(super) async fn run(&self) {
        let mut remembered = None;
        let mut searches = Searches { next: Instant::now(), pauses: SEARCH_PAUSES };
        sleep(FIRST_CHECK).await;
        loop {
            let known = self.known.lock().clone();
            if known.last.is_none() && known.seek != remembered {
                remembered = match boxed(self.remember_previous(known.seek)).await {
                    Some(()) => known.seek,
                    // Try again in the next round.
                    None => None,
                };
            } else if known.checked != known.last || known.needs_read {
                boxed(self.check(known, &mut searches)).await;
            }
            sleep(LOSS_CHECK_INTERVAL).await;
        }
    }

    /// Reads the message before the pull in flight, for a queue that has pulled none since its `seek`. Returns `None` to be called again.
    async fn remember_previous(&self, seek: Option<Epoch>) -> Option<()> {
        let (next, idle_since) =
            self.queue.read(|state| (state.cursor.next_offset(), state.activity.idle_since))?;
        if idle_since.is_some() || next? <= 0 {
            // No pull is in flight, or no message precedes it.
            return None;
        }
        let offset = next? - 1;
        let master = PullTarget::master(self.queue)?;
        let (found, _) = read_message(&master, offset).await.ok()?;
        if !identity::trusts_pulls(&master).await {
            return None;
        }
        let found = found.map(|found| StoredMessage::at(offset, found));
        self.queue.update(|state| state.last_read = state.last_read.or(found));
        let mut known = self.known.lock();
        if known.seek == seek && known.last.is_none() {
            known.last = found;
            known.checked = known.last;
            known.first_stored_at = found.map(|found| found.stored_at);
        }
        Some(())
    }

    /// Finds out whether the queue still has the message that was checked `before`. If it does not, the next pull looks for that message.
    async fn check(&self, before: KnownMessages, searches: &mut Searches) -> Option<()> {
        let checked = before.checked?;
        let master = PullTarget::master(self.queue)?;
        let may_search = !before.needs_read && Instant::now() >= searches.next;
        let searched = if may_search { is_same_topic(&master, checked, &before).await } else { Ok(false) };
        match &searched {
            // A busy or unreachable broker may answer in the next round.
            Err(error) if !is_unserved(error) => return None,
            Ok(true) => searches.pauses.reset(),
            _ => {}
        }
        let is_lost = match searched {
            Ok(true) => false,
            // The search was skipped, not served or inconclusive, so reread the message itself.
            Ok(false) | Err(_) => is_gone(&master, checked).await.ok()?.is_some(),
        };
        let Queue { fetcher, name, .. } = self.queue;
        if let Err(error) = searched {
            searches.next = Instant::now() + searches.pauses.next();
            if fetcher.client.log.is_first_of("search by time", name.broker()) {
                tracing::warn!(group = %fetcher.group, queue = %name, %error, "the broker does not search by time: messages of a new topic are read twice, to notice lost ones");
            }
        }
        let mut known = self.known.lock();
        if known.seek != before.seek {
            // The queue has moved during the check, so the result is stale.
            return None;
        }
        if before.needs_read {
            // This check made up for the refused read. A refusal during the check is left to the next round.
            known.needs_read = false;
        }
        if is_lost {
            // The puller does the recovery: without contact, its next pull first rereads `last`.
            known.last = Some(checked);
            known.checked = Some(checked);
            known.contact = None;
            drop(known);
            self.queue.update(QueueState::interrupt);
        } else if known.checked == before.checked {
            known.checked = before.last;
        }
        Some(())
    }
}

/// Whether the `known` messages, from `checked` on, are certainly of one topic. Asks the master, unless another queue just has.
async fn is_same_topic(
    master: &PullTarget<'_>,
    checked: StoredMessage,
    known: &KnownMessages,
) -> Result<bool, OperationError> {
    let queue = master.queue;
    let mut shared = queue.topic().ages.lock(queue.name.shared_broker(), MAX_SILENCE).await;
    if let Some(Some(age)) = shared.as_deref()
        && let Some((_, received_at)) = known.contact
        && age.covers(checked.stored_at, received_at)
    {
        return Ok(true);
    }
    let asked_at = Instant::now();
    let is_same = has_older_message(master, checked).await?;
    if is_same && let Some(shared) = &mut shared {
        **shared = known.first_stored_at.map(|since| TopicAge { since, asked_at });
    }
    Ok(is_same)
}

/// Whether the master has a message from before `known` was pulled, in a queue that begins at 0. If so, the topic was not created again.
///
/// The search returns no message, so hosted services do not bill one. In a new queue it names offset 0, at every version.
async fn has_older_message(master: &PullTarget<'_>, known: StoredMessage) -> Result<bool, OperationError> {
    let Queue { fetcher, name, .. } = master.queue;
    let topic = fetcher.client.routes.namespace().qualify(name.topic());
    let at = QueueOffsets::of(
        &fetcher.client.transport,
        &fetcher.client.log,
        &master.peer,
        name,
        &topic,
        optional_call(),
    );
    let stored_ms = known.stored_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let timestamp = i64::try_from(stored_ms + 1).ok();
    let named = at.offset(&SearchOffset { timestamp, ..at.header() }).await?;
    Ok(named > Some(0))
}

/// Reads `known` again. Returns the response if the queue ends before that message, or has another one in its place.
async fn is_gone(
    target: &PullTarget<'_>,
    known: StoredMessage,
) -> Result<Option<PullResponse>, OperationError> {
    let (found, response) = read_message(target, known.offset).await?;
    let is_gone = match found {
        Some(message) => message.stored_at != known.stored_at,
        // A message that has only expired leaves the end of the queue behind it.
        None => response.max_offset <= known.offset,
    };
    Ok(is_gone.then_some(response))
}

async fn read_message(
    target: &PullTarget<'_>,
    offset: i64,
) -> Result<(Option<Origin>, PullResponse), OperationError> {
    let (status, response) = target.peek(offset, &MessageFilter::All).await?;
    Ok((Origin::of(status, &response, offset), response))
}

/// The delay before the first periodic check, which gives the first pull time to start.
const FIRST_CHECK: Duration = Duration::from_secs(1);
/// The pause between periodic checks. One check covers all messages pulled since the previous check.
const LOSS_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a queue reads messages again after a search by time was not served. One missing response may be a passing fault.
const SEARCH_PAUSES: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));
