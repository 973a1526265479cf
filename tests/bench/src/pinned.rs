//! The comparisons in which the broker has one core, and the client another.

use crate::{
    Load,
    comparison::{Comparison, Part, Rounds},
    foreign::Foreign,
    loads::{CONSUMER_LOAD, PRODUCER_LOADS},
    metric::{CORE, CPU, JIT, RATE},
    network::GROUP,
    plan::{RAW_CONSUMER, programs},
    report::{noted, part, sections, summary},
};

pub(crate) fn plan(foreign: &Foreign) -> Vec<Comparison> {
    let compare = |part, load, ours: [&str; 2], role| {
        let java = foreign.java("java", role).map(|java| java.with_first_argument(ONE_CORE));
        // On one core, tokio starts one worker.
        Comparison::new(part, Load { workers: 1, ..load }, programs(&ours, [java]), (5, 1_000))
    };
    vec![
        compare(Part::PinnedConsumers, CONSUMER_LOAD, [RAW_CONSUMER, GROUP], "consumer"),
        compare(Part::PinnedProducers, PRODUCER_LOADS[2], [RAW_PRODUCER, PRODUCER], "producer"),
    ]
}

pub(crate) fn text(all: &[Rounds]) -> String {
    let headlines =
        [(Part::PinnedConsumers, GROUP, RAW_CONSUMER), (Part::PinnedProducers, PRODUCER, RAW_PRODUCER)].map(
            |(part, ours, raw)| {
                [(part, ours, "java", RATE), (part, ours, raw, RATE), (part, ours, "java", CPU)]
            },
        );
    let table = |compared| part(all, compared, &[RATE, CPU, CORE, JIT], &[]);
    sections([
        ("Summary", noted(INTRODUCTION, summary(all, headlines.as_flattened()))),
        ("A backlog", table(Part::PinnedConsumers)),
        ("Single sends", table(Part::PinnedProducers)),
    ])
}

const PRODUCER: &str = "producer";
const RAW_PRODUCER: &str = "raw-producer";
/// The JVM chooses its garbage collector and its pools as on one core, although it warms up on all.
const ONE_CORE: &str = "-XX:ActiveProcessorCount=1";
const INTRODUCTION: &str = "The broker and the name server are pinned to one core, and the client to another. They talk over loopback. \
Java is warm if `JIT % of CPU` is at most 10. See [the method](../README.md#a-core-each).";
