//! The check that ends each run at a topology: every message with a receipt was handled by an application, or
//! is a dead letter that an application has failed. Duplicates are allowed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use rocketmq_client::Message;
use rocketmq_tests::{
    apache::Cluster,
    audit::{Finding, check_delivery},
};
use tokio::time::{Instant, sleep};

use crate::{
    pop::basics::send,
    support::setup::{client, cluster_for_consumers},
};

/// What happened to the messages for one consumer group, by message id. Clones share the record.
#[derive(Clone, Debug)]
pub(crate) struct Audit {
    group: String,
    record: Arc<Mutex<Record>>,
}

#[derive(Debug, Default)]
struct Record {
    sent: BTreeSet<String>,
    handled: BTreeSet<String>,
    failed: BTreeSet<String>,
}

impl Audit {
    pub(crate) fn new(group: &str) -> Self {
        Self { group: group.to_owned(), record: Arc::default() }
    }

    /// Records receipts of messages that the group must get.
    pub(crate) fn sent(&self, ids: impl IntoIterator<Item: Into<String>>) {
        self.record().sent.extend(ids.into_iter().map(Into::into));
    }

    /// Records messages that an application got and did not fail.
    pub(crate) fn handled(&self, ids: impl IntoIterator<Item: Into<String>>) {
        self.record().handled.extend(ids.into_iter().map(Into::into));
    }

    /// Records messages that an application got and failed. Each must be handled later, or become a dead
    /// letter.
    pub(crate) fn failed(&self, ids: impl IntoIterator<Item: Into<String>>) {
        self.record().failed.extend(ids.into_iter().map(Into::into));
    }

    /// The number of sent messages that no application has got yet.
    pub(crate) fn undelivered(&self) -> usize {
        let record = self.record();
        record.sent.difference(&record.handled).filter(|id| !record.failed.contains(*id)).count()
    }

    /// The number of handled messages that were not recorded as sent.
    pub(crate) fn unexpected(&self) -> usize {
        let record = self.record();
        record.handled.difference(&record.sent).count()
    }

    /// Waits for running consumers until all messages are accounted for, and panics with the others after
    /// three minutes.
    pub(crate) async fn assert_complete(&self, cluster: &Cluster) {
        let (group, sent) = (&self.group, self.record().sent.len());
        assert!(sent > 0, "nothing was sent for {group}");
        let deadline = Instant::now() + LIMIT;
        loop {
            let late = Instant::now() >= deadline;
            // Reading dead letters takes seconds.
            if late || self.undelivered() == 0 {
                let findings = self.findings(cluster);
                if findings.is_empty() {
                    return;
                }
                assert!(!late, "{} of {sent} messages for {group}: {findings:#?}", findings.len());
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    fn findings(&self, cluster: &Cluster) -> BTreeMap<String, Finding> {
        let dead = cluster.dead_letters(&self.group).unwrap_or_else(|error| panic!("{error}"));
        let dead: BTreeSet<_> = dead.into_iter().map(|letter| letter.msg_id).collect();
        let record = self.record();
        let finding =
            |id| check_delivery(record.handled.contains(id), record.failed.contains(id), dead.contains(id));
        record.sent.iter().filter_map(|id| Some((id.clone(), finding(id)?))).collect()
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().expect("nothing panics under the lock")
    }
}

const LIMIT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_finds_planted_losses_and_nothing_else() {
    let cluster = cluster_for_consumers();
    cluster.create_topic("%DLQ%audited", 1).expect("a running broker");
    let dead = send(&client(cluster), ["1", "2"].map(|body| Message::new("%DLQ%audited", body))).await;
    let [poison, unseen] = &Vec::from_iter(dead)[..] else { panic!("two were sent") };
    let audit = Audit::new("audited");
    audit.sent(["handled", "retried", "skipped", "not retried", poison, unseen]);
    audit.failed(["retried", "not retried", poison]);
    audit.handled(["handled", "handled", "retried", "without a receipt"]);
    let expected = BTreeMap::from([
        ("skipped".to_owned(), Finding::NeverDelivered),
        ("not retried".to_owned(), Finding::LostAfterFailure),
        (unseen.clone(), Finding::DeadWithoutFailure),
    ]);
    assert_eq!((audit.findings(cluster), audit.undelivered(), audit.unexpected()), (expected, 2, 1));
}
