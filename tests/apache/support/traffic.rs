//! Continuous sends while a broker fails, and the comparison of their results with the store.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rocketmq_client::{Message, Producer, Resolution, SendError, SendReceipt, SendStatus};
use rocketmq_tests::{
    apache::{Dumped, wait_for},
    audit::max_copies,
};
use rocketmq_transport::Certainty;
use tokio::{task::JoinSet, time::sleep};

use crate::support::setup::{BUDGET, RESTART};

pub(crate) type SendResult = Result<SendReceipt, SendError>;

/// Numbered messages, sent by several tasks until [`end`](Self::end).
pub(crate) struct Traffic {
    shared: Arc<Shared>,
    senders: JoinSet<Vec<(i32, SendResult)>>,
}

#[derive(Default)]
struct Shared {
    next: AtomicI32,
    stored: AtomicUsize,
    unknown: AtomicUsize,
    ended: AtomicBool,
}

impl Traffic {
    /// Starts to send to `topic`.
    pub(crate) fn start(producer: &Producer, topic: &'static str) -> Self {
        let shared = Arc::new(Shared::default());
        let senders = (0..SENDERS).map(|_| send_all(producer.clone(), topic, shared.clone())).collect();
        Self { shared, senders }
    }

    /// Waits for this number of further successful sends. It blocks.
    pub(crate) fn wait_for_stored(&self, more: usize) {
        let aim = self.shared.stored.load(Relaxed) + more;
        let check = || match self.shared.stored.load(Relaxed) {
            stored if stored >= aim => Ok(()),
            stored => Err(format!("{stored} of {aim}")),
        };
        wait_for("sends that succeed", RESTART, check).unwrap_or_else(|error| panic!("{error}"));
    }

    /// The number of sends that ended as `Unknown`.
    pub(crate) fn unknown(&self) -> usize {
        self.shared.unknown.load(Relaxed)
    }

    /// Waits for the sends in flight, and returns all results by number. The flag of a message is its number.
    pub(crate) async fn end(self) -> HashMap<i32, SendResult> {
        self.shared.ended.store(true, Relaxed);
        self.senders.join_all().await.into_iter().flatten().collect()
    }
}

async fn send_all(producer: Producer, topic: &'static str, shared: Arc<Shared>) -> Vec<(i32, SendResult)> {
    let mut outcomes = Vec::new();
    while !shared.ended.load(Relaxed) {
        let number = shared.next.fetch_add(1, Relaxed);
        let message = Message::new(topic, vec![b'x'; size(number)]).with_flag(number);
        let outcome = producer.send(message).await;
        match &outcome {
            Ok(_) => shared.stored.fetch_add(1, Relaxed),
            Err(_) => shared.unknown.fetch_add(max_copies(&outcome).min(1), Relaxed),
        };
        let has_failed = outcome.is_err();
        outcomes.push((number, outcome));
        // Sends that fail at once would take the processors from a broker that is starting.
        if has_failed {
            sleep(Duration::from_millis(50)).await;
        }
    }
    outcomes
}

/// The number of sends by their result, compared with the store.
#[derive(Debug, Default)]
pub(crate) struct ComparedSends {
    /// Acknowledged, and stored where the receipt says.
    pub(crate) stored: usize,
    /// `Unknown` and stored.
    pub(crate) unknown_stored: usize,
    /// `Unknown` and not stored.
    pub(crate) unknown_lost: usize,
    /// `NotSent` and not stored.
    pub(crate) not_sent: usize,
    /// Additional copies of messages.
    pub(crate) repeated: usize,
}

/// Compares the results of all sends with the store. It panics if an acknowledged message is not stored as
/// reported, if a message that was not sent is stored, or if a message has more copies than its attempts can
/// have stored.
pub(crate) fn compare_with_store(outcomes: &HashMap<i32, SendResult>, store: &[Dumped]) -> ComparedSends {
    let mut records: HashMap<i32, Vec<&Dumped>> = HashMap::new();
    let mut owners = HashMap::new();
    for record in store {
        records.entry(record.flag).or_default().push(record);
        let owner = *owners.entry(&record.msg_id).or_insert(record.flag);
        assert_eq!(owner, record.flag, "two messages have one unique key: {record:?}");
        assert_eq!(record.body_len, size(record.flag), "{record:?}");
    }
    let mut compared = ComparedSends::default();
    for (number, outcome) in outcomes {
        let records = records.remove(number).unwrap_or_default();
        assert!(records.len() <= max_copies(outcome), "{outcome:?}: {records:?}");
        compared.repeated += records.len().saturating_sub(1);
        match outcome {
            Ok(receipt) => {
                assert_stored(receipt, &records);
                compared.stored += 1;
            }
            Err(error) => match (error.certainty(), records.len()) {
                (Certainty::Unknown, 0) => compared.unknown_lost += 1,
                (Certainty::Unknown, _) => {
                    assert!(records.iter().all(|record| record.msg_id == error.message_id()), "{error}");
                    compared.unknown_stored += 1;
                }
                (Certainty::NotSent, 0) => compared.not_sent += 1,
                (certainty, times) => panic!("{certainty}, and stored {times} times: {error}"),
            },
        }
    }
    assert!(records.is_empty(), "nothing is stored that was not sent: {records:?}");
    compared
}

/// Calls `resolve_unknown` for every `Unknown` send, and panics if the result differs from the store.
pub(crate) async fn resolve(producer: &Producer, outcomes: &HashMap<i32, SendResult>, store: &[Dumped]) {
    let errors = outcomes.values().filter_map(|outcome| outcome.as_ref().err());
    let unknown = errors.filter(|error| error.certainty() == Certainty::Unknown).cloned();
    let ask = |error: SendError| {
        let producer = producer.clone();
        async move { (producer.resolve_unknown(&error, BUDGET).await, error) }
    };
    for (resolution, error) in unknown.map(ask).collect::<JoinSet<_>>().join_all().await {
        let mut copies = store.iter().filter(|record| record.msg_id == error.message_id());
        match resolution {
            Ok(Resolution::Stored(copy)) => {
                let found = (copy.location().broker(), copy.location().queue_offset());
                let same = |record: &Dumped| (&*record.broker, record.queue_offset) == found;
                assert!(copies.any(same), "{copy:?} is not in the store: {error}");
            }
            Ok(Resolution::NotFound { .. }) => assert_eq!(copies.next(), None, "{error}"),
            other => panic!("{other:?} for {error}"),
        }
    }
}

fn assert_stored(receipt: &SendReceipt, records: &[&Dumped]) {
    let queue = i32::try_from(receipt.queue().id()).expect("queues are few");
    let reported = (receipt.broker(), queue, receipt.queue_offset(), receipt.message_id());
    let same = |record: &&&Dumped| {
        (&*record.broker, record.queue_id, record.queue_offset, &*record.msg_id) == reported
    };
    assert_eq!(receipt.status(), SendStatus::Stored);
    assert_eq!(records.iter().filter(same).count(), 1, "{receipt:?} is not among {records:?}");
    assert!(records.iter().all(|record| record.msg_id == receipt.message_id()), "{receipt:?}: {records:?}");
}

/// The body length of a message. One in five is long, so that a killed broker has some written, some read and
/// some stored.
fn size(number: i32) -> usize {
    let number = usize::try_from(number).expect("they are counted from 0");
    1 + number * 7919 % if number.is_multiple_of(5) { 30_000 } else { 1_000 }
}

const SENDERS: usize = 64;
