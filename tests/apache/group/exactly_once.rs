//! The example that keeps its offsets in SQLite, while its processes are added, killed and frozen.

use std::{collections::BTreeSet, path::Path, time::Duration};

use rocketmq_client::Message;
use rocketmq_tests::apache::Process;
use rusqlite::Connection;
use tokio::time::{Instant, sleep};

use crate::{
    pop::basics::send,
    support::setup::{client, cluster},
};

const TOPIC: &str = "ledger-entries";

/// Takes over two minutes, which the broker needs to drop the frozen member.
#[tokio::test(flavor = "multi_thread")]
async fn no_row_is_missing_or_twice_after_a_scale_out_a_kill_and_a_freeze() {
    let cluster = cluster();
    cluster.create_topic(TOPIC, 6).unwrap();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("ledger.db");
    let database = Connection::open(&file).unwrap();
    database.busy_timeout(LIMIT).unwrap();
    database.execute_batch("PRAGMA journal_mode = WAL").unwrap();
    let program = Path::new(env!("CARGO_BIN_EXE_exactly-once-writer"));
    let start = |name| cluster.start_client(name, program, &[file.to_str().unwrap()]).unwrap();
    let client = client(cluster);
    let send = async |count| send(&client, (0..count).map(|_| Message::new(TOPIC, "entry"))).await;

    let _survivor = start("writer-survivor");
    let mut sent = send(600).await;
    expect_rows(&database, &sent).await;
    let [mut killed, mut frozen] = ["writer-killed", "writer-frozen"].map(start);
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(5)
        || !has_written(&killed, "members=3")
        || !has_written(&frozen, "members=3")
    {
        assert!(began.elapsed() < LIMIT, "the writers do not join");
        sent.extend(send(30).await);
        sleep(Duration::from_millis(100)).await;
    }
    sleep(Duration::from_secs(3)).await;
    sent.extend(send(300).await);
    expect_rows(&database, &sent).await;
    // This process has written rows beyond its committed offsets.
    killed.kill().unwrap();

    // The other process is frozen while a batch waits for the database, and tries to write that batch after
    // the survivor has written it.
    database.execute_batch("BEGIN IMMEDIATE").unwrap();
    sent.extend(send(300).await);
    sleep(Duration::from_secs(3)).await;
    frozen.freeze().unwrap();
    database.execute_batch("COMMIT").unwrap();
    expect_rows(&database, &sent).await;
    frozen.thaw().unwrap();
    until("the frozen writer rejects its batch", || has_written(&frozen, "stored already")).await;
    sent.extend(send(600).await);
    expect_rows(&database, &sent).await;
}

fn has_written(process: &Process, text: &str) -> bool {
    process.log().contains(text)
}

/// Waits for as many rows as were `sent`, and compares them.
async fn expect_rows(database: &Connection, sent: &BTreeSet<String>) {
    let rows = || -> rusqlite::Result<Vec<String>> {
        database
            .prepare("SELECT message_id FROM entries ORDER BY 1")?
            .query_map((), |row| row.get(0))?
            .collect()
    };
    until("all rows are written", || rows().is_ok_and(|rows| rows.len() >= sent.len())).await;
    let rows = rows().expect("the table exists");
    assert!(rows.iter().eq(sent), "{} rows for {} messages", rows.len(), sent.len());
}

async fn until(goal: &str, is_reached: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_reached() {
        assert!(began.elapsed() < LIMIT, "not in time: {goal}");
        sleep(Duration::from_millis(250)).await;
    }
}

const LIMIT: Duration = Duration::from_secs(240);
