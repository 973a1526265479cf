//! The incidents of the runbook. Each is planted with default settings, and the first finding of
//! `rmq explain` has to name its party.

mod receiving;
mod sending;

use std::time::Duration;

use rocketmq_tests::log_text::{LogText, explain, explain_json};
use rocketmq_transport::test_support::LogSink;
use tokio::runtime::{Builder, Runtime};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{fmt::layer, layer::SubscriberExt as _};

use self::{receiving::Kind, sending::Sends};
use crate::support::{
    group_network::{ANY, Fault, Order},
    network::{COMMIT, MS, SEND},
    sweep,
    values::{SECOND, queue},
};

struct Incident {
    name: &'static str,
    plant: fn(),
    /// The party and the name of the first finding. `None` if there may be no finding.
    first: Option<(&'static str, &'static str)>,
    /// Parts of the report, and words that it must not have.
    says: &'static [&'static str],
    never: &'static [&'static str],
}

const HEALTHY: Incident = Incident { name: "", plant: || (), first: None, says: &[], never: &[] };
const UNHEALTHY: Option<(&str, &str)> = Some(("broker", "broker_unhealthy"));
const MISSING: Incident = Incident {
    first: Some(("broker", "broker_left_with_backlog")),
    says: &["unread messages at b of group billing: 1 warning"],
    ..HEALTHY
};
const HANG: Incident = Incident {
    first: Some(("application", "consumer_falling_behind")),
    says: &["handlers hang", "Find out what the handlers wait for"],
    never: &["Raise the concurrency", "group reset"],
    ..HEALTHY
};
const NO_GROUP: Incident = Incident {
    first: Some(("application", "group-not-found")),
    // Both brokers lack the group, and the command names the one that the first finding is about.
    says: &["rmq group create --group billing --broker "],
    never: &["FINDING", "unknown", "BROKER"],
    ..HEALTHY
};
const CLOSED: Incident = Incident {
    first: Some(("application", "topic-closed")),
    says: &["The topic is closed for writing", "on purpose"],
    never: &["read-write", "6 allows"],
    ..HEALTHY
};
const LAST_COMMIT: Incident = Incident {
    says: &["Effect queues were released without their final offset commit"],
    never: &["shutdown timeout"],
    ..HEALTHY
};

const INCIDENTS: &[Incident] = &[
    Incident {
        name: "the service blocks its runtime",
        plant: || run(sending::block_the_runtime(Sends::Connected)),
        first: Some(("client", "client-stalled")),
        says: &["60 failures in 1 group", "client_stalled_ms=32"],
        never: &["unhealthy"],
    },
    Incident {
        name: "it does so during the first lookup",
        plant: || run(sending::block_the_runtime(Sends::First)),
        first: Some(("client", "client-stalled")),
        says: &["60 failures in 1 group"],
        ..HEALTHY
    },
    Incident {
        name: "it does so before the task of that lookup has begun",
        plant: || run(sending::block_before_the_lookup()),
        first: Some(("client", "client-stalled")),
        ..HEALTHY
    },
    Incident {
        name: "the runtime that built the client is blocked",
        plant: sending::block_the_other_runtime,
        first: Some(("client", "client-stalled")),
        never: &["write-slow", "unhealthy"],
        ..HEALTHY
    },
    Incident {
        name: "sends to the only broker, which hangs, are dropped",
        plant: || run(sending::drop_sends(ANY, SECOND)),
        first: UNHEALTHY,
        says: &["unhealthy (unresponsive) at a: 1 warning"],
        ..HEALTHY
    },
    Incident {
        name: "they are dropped sooner, and only its store hangs",
        plant: || run(sending::drop_sends(SEND, SECOND / 5)),
        first: UNHEALTHY,
        says: &["unhealthy (unresponsive) at a: 1 warning"],
        ..HEALTHY
    },
    Incident {
        name: "one of two brokers hangs",
        plant: || run(sending::fail_one_broker(ANY, Fault::Lose)),
        first: UNHEALTHY,
        says: &["unhealthy (unresponsive) at b: 1 warning", "AwaitingResponse Unknown RMQ-T01"],
        never: &["unreachable"],
    },
    Incident {
        name: "one of two brokers is busy",
        plant: || run(sending::fail_one_broker(SEND, Fault::Refuse(2, "broker busy"))),
        first: UNHEALTHY,
        says: &[
            "unhealthy (refusing) at b: 1 warning",
            "AwaitingResponse Refused",
            "overloaded",
            "0 failures",
        ],
        ..HEALTHY
    },
    Incident {
        name: "one of two brokers has a full disk",
        plant: || run(sending::fail_one_broker(SEND, Fault::Refuse(14, "the broker's disk is full"))),
        first: UNHEALTHY,
        says: &["unhealthy (refusing) at b: 1 warning", "free disk space", "0 failures"],
        ..HEALTHY
    },
    Incident {
        name: "a synchronous master has no replica",
        plant: || run(sending::store_with_status(11)),
        first: Some(("broker", "broker_not_replicating")),
        says: &["them at a: 1 warning", "SlaveNotAvailable"],
        ..HEALTHY
    },
    Incident {
        name: "a broker does not flush in time",
        plant: || run(sending::store_with_status(10)),
        first: Some(("broker", "broker_not_flushing")),
        ..HEALTHY
    },
    Incident {
        name: "all brokers answer too late",
        plant: || run(sending::answer_late(4 * SECOND)),
        first: Some(("broker", "peer-slow")),
        never: &["unreachable"],
        ..HEALTHY
    },
    Incident {
        name: "they answer much too late",
        plant: || run(sending::answer_late(8 * SECOND)),
        first: Some(("broker", "peer-slow")),
        never: &["unreachable"],
        ..HEALTHY
    },
    Incident {
        name: "a broker responds just too late to a service that rarely sends",
        plant: || run(sending::send_rarely_to_a_late_broker()),
        first: Some(("broker", "peer-slow")),
        // Nothing shows yet that the broker is slow when the first send fails.
        says: &["peer-slow at a (a:1) in AwaitingResponse: 7 failures"],
        ..HEALTHY
    },
    Incident {
        name: "a thousand batched sends time out",
        plant: || run(sending::lose_batches(Duration::ZERO)),
        first: Some(("broker", "peer-silent")),
        says: &["1000 failures in"],
        ..HEALTHY
    },
    Incident {
        name: "the messages of those batches have different deadlines",
        plant: || run(sending::lose_batches(MS)),
        first: Some(("broker", "peer-silent")),
        says: &["1000 failures in"],
        ..HEALTHY
    },
    Incident {
        name: "a producer's topic is misspelt",
        plant: || run(sending::misspell_the_topic()),
        first: Some(("application", "topic-not-found")),
        says: &["Next rmq doctor --topic ordres"],
        ..HEALTHY
    },
    Incident { name: "they answer slowly, and in time", plant: || run(sending::answer_slowly()), ..HEALTHY },
    Incident {
        name: "dials get no answer",
        plant: || run(sending::drop_packets()),
        first: Some(("network", "dial-slow")),
        ..HEALTHY
    },
    Incident {
        name: "the host is cut off from all servers",
        plant: || run(sending::cut_off_the_host()),
        first: Some(("network", "dial-slow")),
        says: &["Party the network or this client", "fell silent together"],
        never: &["FINDING"],
    },
    Incident {
        name: "the only broker is killed during sends",
        plant: || run(sending::kill_the_only_broker()),
        first: Some(("broker", "connection-lost")),
        says: &["Party a broker Because", "was down"],
        never: &["FINDING", "or the network"],
    },
    Incident {
        name: "one of two brokers has another secret",
        plant: || run(sending::fail_one_broker(ANY, Fault::Refuse(16, "check signature failed."))),
        first: Some(("broker", "credentials")),
        says: &["Party a broker Because", "Another broker accepts the same credentials"],
        never: &["FINDING", "Check the access key"],
    },
    Incident {
        name: "an operator closes the topic",
        plant: || run(sending::close_the_topic(None)),
        ..CLOSED
    },
    Incident {
        name: "the messages of that topic have keys",
        plant: || run(sending::close_the_topic(Some("customer-17"))),
        ..CLOSED
    },
    Incident {
        name: "a name server lists one of two brokers, and keys are not held",
        plant: || run(sending::unlist_one_broker(Some("customer-17"))),
        first: Some(("name-server", "sharding_keys_moved")),
        says: &["their order may be broken", "at b: 1 warning"],
        ..HEALTHY
    },
    Incident { name: "the same without keys", plant: || run(sending::unlist_one_broker(None)), ..HEALTHY },
    Incident {
        name: "a topic with keys gets another queue",
        plant: || run(sending::add_a_queue()),
        first: Some(("broker", "sharding_keys_moved")),
        says: &["(queues-changed): 1 warning"],
        ..HEALTHY
    },
    Incident {
        name: "a name server lacks a running broker with a backlog",
        plant: || run(receiving::unlist_a_broker()),
        first: Some(("name-server", "broker_left_with_backlog")),
        ..HEALTHY
    },
    Incident { name: "a member loses a broker", plant: || run(receiving::kill_a_broker(MEMBER)), ..MISSING },
    Incident { name: "a pull consumer does", plant: || run(receiving::kill_a_broker(Kind::Pull)), ..MISSING },
    Incident { name: "a POP consumer does", plant: || run(receiving::kill_a_broker(Kind::Pop)), ..MISSING },
    Incident { name: "it hangs before that", plant: || run(receiving::lose_a_silent_broker()), ..MISSING },
    Incident { name: "a drained broker is removed", plant: || run(receiving::drain_a_broker()), ..HEALTHY },
    Incident { name: "all handlers hang", plant: || run(receiving::hang_all(MEMBER)), ..HANG },
    Incident { name: "those of an ordered member do", plant: || run(receiving::hang_all(ORDERED)), ..HANG },
    Incident { name: "those of a POP consumer do", plant: || run(receiving::hang_all(Kind::Pop)), ..HANG },
    Incident {
        name: "two of five messages become dead letters",
        plant: || run(receiving::make_dead_letters()),
        first: Some(("application", "handler_failed")),
        says: &["a message was moved to the dead-letter queue", "`rmq dlq list --group billing`"],
        ..HEALTHY
    },
    Incident {
        name: "one message hangs, and others overtake it",
        plant: || run(receiving::hang_one(MEMBER)),
        says: &["`rmq message get --topic orders --broker a --queue 0 --offset 8`", "have overtaken it"],
        never: &["group reset"],
        ..HANG
    },
    Incident {
        name: "one message holds up an ordered queue",
        plant: || run(receiving::hang_one(ORDERED)),
        says: &["`rmq group reset --group billing --topic orders --broker a --queue 0 --offset 9`"],
        never: &[],
        ..HANG
    },
    Incident {
        name: "an old error precedes thousands in another group",
        plant: || run(receiving::fail_in_two_groups()),
        first: Some(("application", "handler_failed")),
        says: &[
            "(order # has failed: the database is down) of group shipping",
            "(no stock) of group billing",
        ],
        ..HEALTHY
    },
    Incident {
        name: "the key of a running service is changed",
        plant: || run(receiving::change_the_key()),
        first: Some(("application", "credentials")),
        says: &["Effect the consumer has stopped", "Also credentials at"],
        // The table of findings is only printed if there are several.
        never: &["FINDING"],
    },
    Incident {
        name: "a member's group was never created",
        plant: || run(receiving::lack_the_group(MEMBER)),
        ..NO_GROUP
    },
    Incident {
        name: "a pull consumer's was not",
        plant: || run(receiving::lack_the_group(Kind::Pull)),
        ..NO_GROUP
    },
    Incident {
        name: "a POP consumer's was not",
        plant: || run(receiving::lack_the_group(Kind::Pop)),
        ..NO_GROUP
    },
    Incident {
        name: "a handler forwards to a frozen broker",
        plant: || run(receiving::forward_to_a_frozen_broker()),
        first: Some(("broker", "peer-silent")),
        says: &["a broker or the network", "Effect the handler has failed", "Effect a consumer falls behind"],
        never: &["Party the application"],
    },
    Incident {
        name: "a service starts while its topic's brokers are down",
        plant: || run(receiving::start_without_brokers()),
        first: Some(("application", "topic-not-found")),
        says: &["Party the application, a name server or a broker"],
        ..HEALTHY
    },
    Incident {
        name: "the brokers cannot parse a filter",
        plant: || run(receiving::refuse_pulls(23, "parse the consumer's subscription failed")),
        first: Some(("application", "invalid-filter")),
        never: &["FINDING"],
        ..HEALTHY
    },
    Incident {
        name: "pulls are refused as by a replica without slaveReadEnable",
        plant: || {
            run(receiving::refuse_pulls(2, "[REJECTREQUEST]system busy, start flow control for a while"))
        },
        first: Some(("broker", "broker-busy")),
        says: &["slaveReadEnable"],
        ..HEALTHY
    },
    Incident {
        name: "the last commit is refused",
        plant: || {
            let refusal = Fault::Refuse(16, "User:bob has no permission to access Group:billing");
            run(receiving::fail_the_last_commit(|_, host| host.fail(COMMIT, refusal)));
        },
        first: Some(("broker", "no-permission")),
        says: &[LAST_COMMIT.says[0], "offset requests failed (no-permission) of group billing"],
        ..LAST_COMMIT
    },
    Incident {
        name: "the queue of the last commit was removed",
        plant: || {
            run(receiving::fail_the_last_commit(|cluster, _| {
                drop(cluster.brokers().queues.remove(&queue(1)))
            }))
        },
        // The broker rejects a pull before the client has the new route.
        first: Some(("application", "request-rejected")),
        says: &["Effect queues were released without their final offset commit (no-such-queue)"],
        ..LAST_COMMIT
    },
    Incident {
        name: "the broker of the last commit has died",
        plant: || run(receiving::fail_the_last_commit(|cluster, _| cluster.brokers().stop_master("a"))),
        first: Some(("broker", "no-master")),
        ..LAST_COMMIT
    },
    Incident {
        name: "a healthy run, and an idle hour",
        plant: || run(receiving::work_and_rest()),
        ..HEALTHY
    },
    Incident { name: "a rolling deployment", plant: || run(receiving::deploy()), ..HEALTHY },
];

const MEMBER: Kind = Kind::Member(Order::Concurrent);
const ORDERED: Kind = Kind::Member(Order::ByQueue);

#[test]
fn the_first_finding_names_the_party_of_each_incident() {
    let mut wrong = Vec::new();
    for incident in sweep::cases(INCIDENTS) {
        for log in logs_of(incident.plant) {
            let report = explain("text", &log);
            if let Err(fault) = check(incident, &log, &report) {
                wrong.push(format!("== {}: {fault}\n{report}", incident.name));
                break;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn check(incident: &Incident, log: &str, report: &str) -> Result<(), String> {
    let (_, summary) = explain_json(log);
    let first = &summary["findings"][0];
    if first["party"].as_str().zip(first["finding"].as_str()) != incident.first {
        return Err(format!("the first finding is {first}"));
    }
    if incident.first.is_none() && log.contains("WARN") {
        return Err("the log has a warning".to_owned());
    }
    if let Some(line) = report.lines().find(|line| line.chars().count() > 100) {
        return Err(format!("too wide: {line}"));
    }
    let words = Vec::from_iter(report.split_whitespace()).join(" ");
    let missing = incident.says.iter().find(|part| !words.contains(*part));
    match missing.or_else(|| incident.never.iter().find(|part| words.contains(*part))) {
        Some(part) => Err(format!("wrong about `{part}`")),
        None => Ok(()),
    }
}

/// The log of `plant` at the level `info`, as text and as JSON.
fn logs_of(plant: fn()) -> [String; 2] {
    let [text, json] = <[LogText; 2]>::default();
    let subscriber = tracing_subscriber::registry()
        .with(LevelFilter::INFO)
        .with(layer().with_writer(text.clone()))
        .with(layer().json().with_writer(json.clone()));
    // With a second dispatcher, tracing asks the one of each thread whether a line is enabled.
    let _second = LogSink::install();
    tracing::subscriber::with_default(subscriber, plant);
    [text.text(), json.text()]
}

fn run(incident: impl Future<Output = ()>) {
    runtime().block_on(incident);
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime")
}
