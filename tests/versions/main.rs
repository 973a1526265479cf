//! Checks each feature of the client at any version of Apache RocketMQ, and behind its proxy.
//!
//! Each check states by itself which versions have its feature, so that it also tests the client's table of
//! versions. It also names the warnings that it expects, and fails on any other.

mod commands;
mod consumers;
mod fixture;
mod migrations;
mod offsets;
mod proxy;
mod retries;
#[path = "../apache/support/rmq.rs"]
#[expect(dead_code, reason = "the suite `apache` uses the rest")]
mod rmq;
mod sends;
mod target;
mod warnings;

use std::{
    env, fs,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Instant,
};

use anyhow::{Result, anyhow};
use tokio::runtime;

use crate::{fixture::Fixture, migrations::Kind, target::Target};

#[test]
#[ignore = "tests/versions/run names the targets"]
fn each_feature_works_or_fails_quickly_with_its_reason() {
    let (names, table_file) = (env::var("TARGETS").unwrap(), env::var("TABLE").unwrap());
    let names = Vec::from_iter(names.split_whitespace());
    let columns = side_by_side(&names, TARGETS_AT_ONCE, |&name| (name, check_target(name)));
    fs::write(table_file, table(&columns)).unwrap();
    let failed =
        Vec::from_iter(columns.iter().filter(|(_, cells)| cells.contains(&FAILED)).map(|(name, _)| name));
    assert!(failed.is_empty(), "checks have failed at {failed:?}");
}

/// The result of a check that has passed.
enum Support {
    Works,
    /// The feature works, with this warning.
    Warns(String),
    /// The feature fails quickly, with this reason.
    Refused(String),
    /// The check is about another kind of target.
    NotApplicable,
}

type Check = fn(&Fixture) -> Pin<Box<dyn Future<Output = Result<Support>> + '_>>;

/// Starts a target and runs all checks side by side. Returns its column of the table.
fn check_target(name: &str) -> Vec<&'static str> {
    let began = Instant::now();
    let checks = Vec::from_iter(FEATURES.iter().map(|(feature, _)| fixture::name_of(feature)));
    let target = match Target::start(name, &checks) {
        Ok(target) => Arc::new(target),
        Err(error) => {
            println!("{name}: {FAILED} to start: {error:#}");
            return vec![FAILED; FEATURES.len()];
        }
    };
    println!("{name}: started in {} s", began.elapsed().as_secs());
    let selection = env::var("CHECKS").unwrap_or_default();
    let cells = side_by_side(FEATURES, CHECKS_AT_ONCE, |&(feature, check)| {
        if !feature.contains(&selection) {
            return "";
        }
        // A panic names its thread, and ends only this check.
        let (target, thread) =
            (Arc::clone(&target), thread::Builder::new().name(format!("{name}: {feature}")));
        let thread = thread.spawn(move || run_check(target, feature, check)).expect("the system has threads");
        let result = thread.join().unwrap_or_else(|_| Err(anyhow!("see its panic above")));
        let (cell, text) = match result {
            Ok(Support::Works) => return "yes",
            Ok(Support::NotApplicable) => return "",
            Ok(Support::Warns(warning)) => ("warns", warning),
            Ok(Support::Refused(reason)) => ("no", reason),
            Err(error) => (FAILED, format!("{error:#}")),
        };
        println!("{name}: {feature}: {cell}: {text}");
        cell
    });
    println!("{name}: ended after {} s", began.elapsed().as_secs());
    cells
}

/// Runs a check and its clients on the current thread, so that its log is apart from the others.
fn run_check(target: Arc<Target>, feature: &str, check: Check) -> Result<Support> {
    runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let fixture = Fixture::new(target, feature)?;
        let result = check(&fixture).await;
        match (result, fixture.warnings.check(&fixture.log)) {
            (result, Ok(())) => result,
            (Ok(_), Err(warnings)) => Err(warnings),
            (Err(error), Err(warnings)) => Err(anyhow!("{error:#}; {warnings}")),
        }
    })
}

/// Maps `items` in `threads` threads, and returns the results in their order.
fn side_by_side<T: Sync, R: Send + Sync>(
    items: &[T],
    threads: usize,
    map: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let results = Vec::from_iter(items.iter().map(|_| (AtomicBool::new(false), OnceLock::new())));
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                for (item, (is_taken, result)) in items.iter().zip(&results) {
                    if !is_taken.swap(true, Ordering::Relaxed) {
                        result.get_or_init(|| map(item));
                    }
                }
            });
        }
    });
    results.into_iter().map(|(_, result)| result.into_inner().expect("each item was taken")).collect()
}

fn table(columns: &[(&str, Vec<&str>)]) -> String {
    let width = FEATURES.iter().map(|(feature, _)| feature.len()).max().unwrap_or_default();
    let line = |first: &str, row: Option<usize>| {
        let cells = columns.iter().map(|(name, cells)| {
            format!("  {:1$}", row.map_or(*name, |row| cells[row]), name.len().max(FAILED.len()))
        });
        format!("{first:width$}{}", String::from_iter(cells)).trim_end().to_owned() + "\n"
    };
    let rows = FEATURES.iter().enumerate().map(|(row, (feature, _))| line(feature, Some(row)));
    format!("\n{LEGEND}\n\n{}{}", line("", None), String::from_iter(rows))
}

const FEATURES: &[(&str, Check)] = &[
    ("send", |it| Box::pin(sends::plain(it))),
    ("batch", |it| Box::pin(sends::batch(it))),
    ("auto_batch", |it| Box::pin(sends::auto_batch(it))),
    ("submit", |it| Box::pin(sends::submit(it))),
    ("one-way", |it| Box::pin(sends::oneway(it))),
    ("sharding key", |it| Box::pin(sends::sharding_key(it))),
    ("zlib, LZ4, zstd", |it| Box::pin(sends::compression(it))),
    ("delay level", |it| Box::pin(sends::delay_level(it))),
    ("delay by time", |it| Box::pin(sends::delay_by_time(it))),
    ("recall", |it| Box::pin(sends::recall(it))),
    ("transaction", |it| Box::pin(sends::transaction(it))),
    ("request and reply", |it| Box::pin(sends::request(it))),
    ("pull", |it| Box::pin(consumers::pull(it))),
    ("group", |it| Box::pin(consumers::group(it))),
    ("ordered group", |it| Box::pin(consumers::ordered_group(it))),
    ("POP", |it| Box::pin(consumers::pop(it))),
    ("ordered POP", |it| Box::pin(consumers::ordered_pop(it))),
    ("POP after a group", |it| Box::pin(consumers::pop_after_group(it))),
    ("from group to POP", |it| Box::pin(migrations::migrate(it, Kind::Group, Kind::Pop))),
    ("from POP to group", |it| Box::pin(migrations::migrate(it, Kind::Pop, Kind::Group))),
    ("from group to pull", |it| Box::pin(migrations::migrate(it, Kind::Group, Kind::Pull))),
    ("from pull to group", |it| Box::pin(migrations::migrate(it, Kind::Pull, Kind::Group))),
    ("from pull to POP", |it| Box::pin(migrations::migrate(it, Kind::Pull, Kind::Pop))),
    ("from POP to pull", |it| Box::pin(migrations::migrate(it, Kind::Pop, Kind::Pull))),
    ("shared retry topic", |it| Box::pin(retries::shared(it))),
    ("earliest, latest, commit", |it| Box::pin(offsets::range_and_commit(it))),
    ("offset by time", |it| Box::pin(offsets::by_time(it))),
    ("start by time", |it| Box::pin(offsets::start_by_time(it))),
    ("start at latest", |it| Box::pin(offsets::start_at_latest(it))),
    ("rmq produce, consume", |it| Box::pin(commands::produce_and_consume(it))),
    ("rmq produce with LZ4", |it| Box::pin(commands::compress(it))),
    ("rmq doctor", |it| Box::pin(commands::doctor(it))),
    ("rmq cluster", |it| Box::pin(commands::cluster(it))),
    ("rmq route", |it| Box::pin(commands::route(it))),
    ("rmq offsets", |it| Box::pin(commands::offsets(it))),
    ("rmq topic", |it| Box::pin(commands::topic(it))),
    ("rmq group", |it| Box::pin(commands::group(it))),
    ("rmq group reset", |it| Box::pin(commands::reset(it))),
    ("rmq group reset, running", |it| Box::pin(commands::reset_with_a_member(it))),
    ("rmq message get", |it| Box::pin(commands::message_get(it))),
    ("rmq message read", |it| Box::pin(commands::message_read(it))),
    ("rmq message read, retries", |it| Box::pin(retries::read(it))),
    ("rmq group recover", |it| Box::pin(retries::recover(it))),
    ("rmq dlq", |it| Box::pin(commands::dead_letters(it))),
    ("rmq dlq, POP", |it| Box::pin(commands::dead_letters_of_pop(it))),
    ("the port of a local proxy", |it| Box::pin(proxy::local_port(it))),
    ("a forbidden user", |it| Box::pin(proxy::forbidden_user(it))),
    ("a wrong key", |it| Box::pin(proxy::wrong_key(it))),
];

const FAILED: &str = "FAILED";
const LEGEND: &str = "yes: works; warns: works with a warning; no: fails quickly with its reason; \
                      wrong: a known fault of the server; empty: does not apply, or was not selected";
const TARGETS_AT_ONCE: usize = 2;
/// More would wait in the queues of a broker that has just started.
const CHECKS_AT_ONCE: usize = 8;
