//! Our requests have the fields and values that Apache's client sends in the same situation, or
//! `rocketmq-client/src/protocol/java.md` says why not.

mod fields;
mod recorder;
mod situations;

use std::{collections::BTreeSet, fs, path::Path};

use futures_util::future::try_join_all;
use rocketmq_tests::apache::{Cluster, run_java};
use tokio::{task::spawn_blocking, time::timeout};

use self::{
    fields::by_request,
    recorder::Recorder,
    situations::Situation::{self, Admin, Checks, Member, Orderly, Pop, Produce, Pull, Reply, Sql, Timer},
};
use crate::support::setup::{BUDGET, cluster_for_consumers, cluster_of_version_four};

/// A Java program and its situations.
type Program = (&'static str, &'static [Situation]);

const COMMON: Program = ("Requests", &[Admin, Produce, Pull, Sql, Reply, Member, Orderly]);
const OF_FIVE: Program = ("RequestsOfFive", &[Timer, Pop, Checks]);
/// Java's clients do not send these. This client uses them to read a topic's settings before a change, to
/// read statistics when a consumer starts, to ask the other members of a group, and on 4.x to tell offset 0
/// from no offset.
const ONLY_OURS: [i32; 6] = [21, 351, 202, 208, 303, 307];

#[tokio::test(flavor = "multi_thread")]
async fn each_difference_from_the_requests_of_version_five_is_documented() {
    compare(cluster_for_consumers(), "5.5.0", &[COMMON, OF_FIVE]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_difference_from_the_requests_of_version_four_is_documented() {
    compare(cluster_of_version_four(), "4.9.7", &[COMMON]).await;
}

async fn compare(cluster: &Cluster, version: &'static str, programs: &[Program]) {
    for name in ["compared-java", "compared-rust"] {
        cluster.create_topic(name, 1).and_then(|()| cluster.create_group(name)).expect("a running broker");
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let document =
        fs::read_to_string(folder.join("../rocketmq-client/src/protocol/java.md")).expect("the document");
    let mut faults = Vec::new();
    for &(program, situations) in programs {
        let of_java =
            try_join_all(situations.iter().map(|_| Recorder::start(cluster))).await.expect("free ports");
        let recorders = of_java.clone();
        let java = spawn_blocking(move || {
            let addresses: Vec<_> = recorders.iter().map(|recorder| recorder.namesrv.as_str()).collect();
            run_java(version, program, &addresses)
        });
        let mut ours = Vec::new();
        for situation in situations {
            let recorder = Recorder::start(cluster).await.expect("free ports");
            let acted = timeout(5 * BUDGET, situation.act(&recorder)).await;
            assert!(matches!(acted, Ok(Ok(()))), "{situation:?}: {acted:?}");
            ours.push(recorder);
        }
        java.await.expect("it does not panic").unwrap_or_else(|error| panic!("{error}"));
        for ((&situation, ours), java) in situations.iter().zip(ours).zip(of_java) {
            faults.extend(unexplained(&document, situation, &ours, &java));
        }
    }
    assert!(
        faults.is_empty(),
        "rocketmq-client/src/protocol/java.md does not explain:\n{}",
        faults.join("\n")
    );
}

/// The fields that only one client sends, or for which this client sends a value that Java's never does,
/// unless `document` lists them.
fn unexplained(document: &str, situation: Situation, ours: &Recorder, java: &Recorder) -> Vec<String> {
    let [ours, java] = [ours, java].map(|recorder| by_request(&recorder.requests(|_| true)));
    let is_compared =
        |code| COMMON.1.iter().chain(OF_FIVE.1).any(|situation| situation.codes().contains(code));
    let unknown = ours.keys().filter(|(code, _)| !is_compared(code) && !ONLY_OURS.contains(code));
    let mut faults: Vec<_> =
        unknown.map(|(code, _)| format!("{situation:?} {code}: no situation compares it")).collect();
    let unsent = situation.codes().iter().filter(|code| !ours.keys().any(|(sent, _)| sent == *code));
    faults.extend(unsent.map(|code| format!("{situation:?} {code}: we have not sent it")));
    for (request @ (code, kind), ours) in
        ours.iter().filter(|((code, _), _)| situation.codes().contains(code))
    {
        let Some(java) = java.get(request) else {
            faults.push(format!("{situation:?} {code} {kind}: Java has not sent it"));
            continue;
        };
        for field in ours.0.keys().chain(java.0.keys()).collect::<BTreeSet<_>>() {
            let [ours, java] = [ours, java].map(|fields| fields.0.get(field).cloned().unwrap_or_default());
            let is_same = !ours.is_empty() && ours.is_subset(&java);
            if !is_same && !document.lines().any(|row| explains(row, *code, field, &ours)) {
                faults.push(format!("{situation:?} {code} {kind} {field}: ours {ours:?}, Java {java:?}"));
            }
        }
    }
    faults
}

/// Whether a row of the table is about this field, and agrees with our values: `absent`, one value as code,
/// or a description.
fn explains(row: &str, code: i32, field: &str, values: &BTreeSet<String>) -> bool {
    let cells: Vec<_> = row.split('|').map(str::trim).collect();
    let ["", codes, fields, ours, _java, _reason, ""] = cells[..] else { return false };
    let literal =
        ours.strip_prefix('`').and_then(|rest| rest.strip_suffix('`')).filter(|value| !value.contains('`'));
    (codes == "any" || codes.split([' ', ',']).any(|word| word.parse() == Ok(code)))
        && fields.contains(&format!("`{field}`"))
        && (if values.is_empty() { ours.ends_with("absent") } else { ours != "absent" })
        && literal.is_none_or(|literal| values.iter().eq([literal]))
}
