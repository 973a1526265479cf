//! Broadcasting members and their offsets files, with the embedded broker.

use std::{fs, ops::Range, time::Duration};

use rocketmq_client::{
    BuildError, Client, EmbeddedBroker, GroupConsumer, GroupConsumerBuilder, GroupDelivery, Message,
    MessageFilter,
};
use rocketmq_transport::test_support::{LogSink, steady_clock};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

/// Two brokers with one queue each, and an empty folder.
struct Setup {
    broker: EmbeddedBroker,
    folder: TempDir,
}

impl Setup {
    async fn new() -> Self {
        steady_clock();
        let folder = TempDir::new().expect("a temporary folder");
        let broker =
            EmbeddedBroker::builder().brokers(2).topic("prices", 1).start().await.expect("free ports");
        Self { broker, folder }
    }

    fn client(&self) -> Client {
        Client::builder().namesrv(self.broker.namesrv().as_str()).build().expect("valid settings")
    }

    fn member(&self, file: &str) -> GroupConsumerBuilder {
        self.client()
            .group_consumer("cache")
            .subscribe("prices", MessageFilter::All)
            .broadcast(self.folder.path().join(file))
    }

    /// Sends to the current queues in turn.
    async fn send(&self, numbers: Range<u32>) {
        let producer = self.client().producer("shop").timeout(PATIENCE).build().expect("valid settings");
        for number in numbers {
            producer.send(Message::new("prices", number.to_string())).await.expect("it is stored");
        }
    }

    fn content(&self, file: &str) -> Value {
        serde_json::from_slice(&fs::read(self.folder.path().join(file)).expect("a file"))
            .expect("a whole file")
    }

    fn offsets(&self, file: &str) -> Vec<Value> {
        self.content(file)["offsets"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|entry| entry["offset"].clone())
            .collect()
    }

    #[track_caller]
    fn assert_refused(&self, file: &str, reason: &str) {
        let error = self.member(file).build().expect_err(reason);
        assert!(matches!(error, BuildError::OffsetFile { .. }), "{error}");
        let (text, path) = (error.to_string(), self.folder.path().join(file).display().to_string());
        assert!(text.split_once(&path).is_some_and(|(_, rest)| rest.contains(reason)), "{text}");
    }
}

async fn started(builder: GroupConsumerBuilder) -> GroupConsumer {
    let member = builder.build().expect("valid settings");
    member.start().await.expect("the brokers run");
    member
}

async fn next(member: &GroupConsumer) -> GroupDelivery {
    timeout(PATIENCE, member.receive()).await.expect("a message in time").expect("no error")
}

/// Acks the next messages, which must be `expected` in any order.
async fn expect(member: &GroupConsumer, expected: Range<u32>) {
    let mut numbers = Vec::<u32>::new();
    for _ in expected.clone() {
        let delivery = next(member).await;
        numbers.push(serde_json::from_slice(delivery.body()).expect("a number"));
        delivery.ack();
    }
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(expected));
}

#[tokio::test]
async fn a_member_whose_file_names_only_absent_brokers_is_not_new_and_skips_nothing() {
    let setup = Setup::new().await;
    setup.send(0..4).await;
    let entry = json!({ "topic": "prices", "broker": "absent", "queue": 0, "offset": 1 });
    let content = json!({ "version": 1, "group": "cache", "offsets": [entry] });
    fs::write(setup.folder.path().join("offsets.json"), content.to_string()).unwrap();
    expect(&started(setup.member("offsets.json")).await, 0..4).await;
}

#[tokio::test]
async fn each_member_gets_all_from_its_start_on_and_continues_after_a_restart() {
    let setup = Setup::new().await;
    setup.send(0..2).await;
    let (one, other) = (started(setup.member("new/one")).await, started(setup.member("other")).await);
    setup.send(2..6).await;
    expect(&one, 2..6).await;
    let report = one.shutdown(PATIENCE).await;
    assert_eq!((report.committed, report.uncommitted, report.left), (2, 0, true));
    setup.send(6..10).await;
    expect(&started(setup.member("new/one")).await, 6..10).await;
    expect(&other, 2..10).await;
}

#[tokio::test]
async fn a_commit_writes_the_file_or_fails() {
    let setup = Setup::new().await;
    let member = started(setup.member("one").commit_interval(Duration::from_secs(3_600))).await;
    setup.send(0..2).await;
    expect(&member, 0..2).await;
    member.commit().await.into_complete().unwrap();
    assert_eq!(setup.offsets("one"), [1, 1]);

    fs::create_dir(setup.folder.path().join("one.tmp")).unwrap();
    setup.send(2..4).await;
    expect(&member, 2..4).await;
    let error = member.commit().await.into_complete().unwrap_err();
    assert!(error.failed() == 2 && error.to_string().contains(".tmp file"), "{error}");
}

#[tokio::test]
async fn the_start_is_in_the_file_before_a_message_can_be_lost_in_a_crash() {
    let setup = Setup::new().await;
    setup.send(0..2).await;
    let _member = started(setup.member("file")).await;
    assert_eq!(setup.offsets("file"), [1, 1]);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn added_queues_begin_at_their_first_message_whether_the_member_runs_or_not() {
    let setup = Setup::new().await;
    started(setup.member("stopped")).await.shutdown(PATIENCE).await;
    let running = started(setup.member("running")).await;
    setup.broker.create_topic("prices", 3).unwrap();
    setup.send(0..12).await;
    let restarted = started(setup.member("stopped")).await;
    expect(&restarted, 0..12).await;
    expect(&running, 0..12).await;
    assert_eq!(running.assignment().len(), 6);
}

#[tokio::test]
async fn a_failed_message_is_repeated_in_place_and_after_a_restart_until_it_is_given_up() {
    let setup = Setup::new().await;
    let member = started(setup.member("file").retry_delay(Duration::from_millis(1))).await;
    setup.send(0..1).await;
    for attempt in 1..=20 {
        let delivery = next(&member).await;
        assert_eq!(delivery.attempt(), attempt);
        delivery.retry().await.unwrap();
    }
    member.shutdown(PATIENCE).await;
    let log = LogSink::install();
    let member = started(setup.member("file").max_attempts(1)).await;
    next(&member).await.retry().await.unwrap();
    assert_eq!(member.shutdown(PATIENCE).await.dead_letters, 1);
    assert_eq!(log.with_event("message_dead_lettered").len(), 1);
    assert!(setup.offsets("file").contains(&json!(1)));
    assert_eq!(["SCHEDULE_TOPIC_XXXX", "%DLQ%cache"].map(|topic| setup.broker.stored_count(topic)), [0, 1]);
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_file_that_cannot_be_read_is_named_and_stays_untouched() {
    let setup = Setup::new().await;
    started(setup.member("file")).await.shutdown(PATIENCE).await;
    let (good, path) = (setup.content("file").to_string(), setup.folder.path().join("file"));
    let unchecked = good.replace("crc32", "was");
    let changed = [
        (good.replace("\"offset\":0", "\"offset\":8"), "crc32"),
        (good.replace("\"version\":1", "\"version\":2"), "version 2"),
        (good.replace("cache", "audit"), "group audit"),
        (unchecked.replace("\"offset\":0", "\"offset\":-1"), "negative"),
        (unchecked.replace("broker-1", "broker-0"), "two"),
        (r#"{"offsetTable":{{"brokerName":"a","queueId":0,"topic":"prices"}:7}}"#.into(), "damaged"),
        ("\0".repeat(good.len()), "damaged"),
    ];
    for (text, reason) in (0..good.len()).map(|length| (good[..length].to_owned(), "damaged")).chain(changed)
    {
        fs::write(&path, &text).unwrap();
        setup.assert_refused("file", reason);
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
}

#[tokio::test]
async fn an_edited_file_is_read_and_the_rest_of_an_interrupted_write_is_not() {
    let setup = Setup::new().await;
    setup.send(0..6).await;
    let entry = |broker| json!({"topic": "prices", "broker": broker, "queue": 0, "offset": 1});
    let content = json!({"version": 1, "group": "cache", "offsets": [entry("broker-1"), entry("broker-0")]});
    fs::write(setup.folder.path().join("file"), format!("\u{feff}{content:#}").replace('\n', "\r\n"))
        .unwrap();
    fs::write(setup.folder.path().join("file.tmp"), "{".repeat(1_000)).unwrap();
    expect(&started(setup.member("file")).await, 2..6).await;
}

#[cfg(unix)]
#[tokio::test]
async fn a_file_has_one_user_also_through_a_link() {
    let setup = Setup::new().await;
    let member = started(setup.member("file")).await;
    std::os::unix::fs::symlink("file", setup.folder.path().join("link")).unwrap();
    setup.assert_refused("file", "another consumer");
    setup.assert_refused("link", "another consumer");
    member.shutdown(PATIENCE).await;
    drop(setup.member("link").build().unwrap());
    drop(setup.member("file").build().unwrap());
    assert!(setup.folder.path().join("link").is_symlink());
}

#[cfg(unix)]
#[tokio::test]
async fn a_link_to_a_missing_file_is_not_replaced_by_a_new_start() {
    let setup = Setup::new().await;
    std::os::unix::fs::symlink("volume/file", setup.folder.path().join("link")).unwrap();
    setup.assert_refused("link", "link to a missing file");
    assert!(setup.folder.path().join("link").is_symlink());
}

// File permissions do not stop root, so these writes are made to fail in other ways.
#[tokio::test]
async fn a_place_that_cannot_be_written_is_an_error_that_names_the_step() {
    let setup = Setup::new().await;
    fs::write(setup.folder.path().join("plain"), "").unwrap();
    for folder in ["folder", "a.lock", "b.tmp"] {
        fs::create_dir(setup.folder.path().join(folder)).unwrap();
    }
    setup.assert_refused("folder", "not a regular file");
    setup.assert_refused("plain/file", "its folder cannot be created");
    setup.assert_refused("a", ".lock file");
    setup.assert_refused("b", ".tmp file");
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn a_failed_write_keeps_the_old_offsets_and_is_repeated_or_reported() {
    let setup = Setup::new().await;
    setup.send(0..2).await;
    started(setup.member("file")).await.shutdown(PATIENCE).await;
    let (member, obstacle) = (started(setup.member("file")).await, setup.folder.path().join("file.tmp"));
    fs::create_dir(&obstacle).unwrap();
    setup.send(2..4).await;
    expect(&member, 2..4).await;
    assert_eq!(member.shutdown(PATIENCE).await.uncommitted, 2);
    assert_eq!(setup.offsets("file"), [1, 1]);

    fs::remove_dir(&obstacle).unwrap();
    let member = started(setup.member("file").commit_interval(Duration::from_millis(1))).await;
    fs::create_dir(&obstacle).unwrap();
    expect(&member, 2..4).await;
    setup.send(4..40).await;
    fs::remove_dir(&obstacle).unwrap();
    let written = async {
        while setup.offsets("file") != [2, 2] {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, written).await.unwrap();
}

#[tokio::test]
#[ignore = "long: tests/run has it"]
async fn only_new_offsets_are_written_and_a_failed_write_is_logged_once() {
    let (setup, log) = (Setup::new().await, LogSink::install());
    let warnings = || {
        log.lines().iter().filter(|line| line.message.contains("offsets file could not be written")).count()
    };
    let member = started(setup.member("file").commit_interval(Duration::from_millis(1))).await;
    fs::create_dir(setup.folder.path().join("file.tmp")).unwrap();
    setup.send(0..40).await;
    assert_eq!(warnings(), 0);
    expect(&member, 0..40).await;
    let warned = async {
        while warnings() == 0 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, warned).await.unwrap();
    // The shutdown tries to write again.
    assert_eq!((member.shutdown(PATIENCE).await.uncommitted, warnings()), (2, 1));
    assert_eq!(log.with_event("final_commit_failed")[0].fields["cause"], "file");
}

const PATIENCE: Duration = Duration::from_secs(60);
