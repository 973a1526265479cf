//! The jobs that both tools can do, and the topics and groups that they need.

use std::iter;

use fastrand::Rng;
use rocketmq_client::Message;
use serde_json::json;

use crate::{Result, broker::Broker, messages};

pub(super) struct Job {
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    /// The arguments, in which `ROUND` stands for the number of the round.
    pub(super) rmq: &'static str,
    /// The arguments of an untimed run that undoes the job, so that `rmq` has something to change.
    pub(super) before_rmq: Option<&'static str>,
    pub(super) mqadmin: &'static str,
    /// The lines that each tool prints at least.
    pub(super) min_lines: u32,
}

pub(super) static JOBS: [Job; 8] = [
    Job {
        name: "offsets",
        title: "`offsets`, 1,000 queues",
        rmq: "offsets -t Wide",
        before_rmq: None,
        mqadmin: "topicStatus -t Wide",
        min_lines: QUEUES,
    },
    Job {
        name: "read",
        title: "`message read`, 10,240 messages of 1 KiB",
        rmq: "message read -t Long",
        before_rmq: None,
        mqadmin: "printMsg -t Long",
        min_lines: MESSAGES,
    },
    Job {
        name: "readtag",
        title: "`message read --tag`, no match among them",
        rmq: "message read -t Long --tag absent",
        before_rmq: None,
        mqadmin: "printMsg -t Long -s absent",
        min_lines: 0,
    },
    Job {
        name: "key",
        title: "`message get --key`, 64 matches of 100 kB",
        rmq: "message get -t Keyed --key order",
        before_rmq: None,
        mqadmin: "queryMsgByKey -t Keyed -k order",
        min_lines: MATCHES,
    },
    Job {
        name: "reset",
        title: "`group reset` to the end, 1,000 queues",
        rmq: "group reset -g rewound -t Wide --to latest --yes",
        before_rmq: Some(REWIND),
        mqadmin: "resetOffsetByTime -g rewound -t Wide -s -1",
        min_lines: QUEUES,
    },
    Job {
        name: "resettime",
        title: "`group reset` to a time, 1,000 queues",
        rmq: "group reset -g rewound -t Wide --to -1s --yes",
        before_rmq: Some(REWIND),
        mqadmin: "resetOffsetByTime -g rewound -t Wide -s now",
        min_lines: QUEUES,
    },
    Job {
        name: "describe",
        title: "`group describe`, 100 topics",
        rmq: "group describe -g described",
        before_rmq: None,
        mqadmin: "consumerProgress -g described",
        min_lines: TOPICS,
    },
    Job {
        name: "create",
        title: "`group create` beside 1,600 groups",
        rmq: "group create -g created-ROUND",
        before_rmq: None,
        mqadmin: "updateSubGroup -g created -c c1",
        min_lines: 1,
    },
];

/// Creates the topics, messages and groups that the jobs name.
pub(super) fn prepare(broker: &Broker) -> Result<()> {
    let Broker { cluster, producer, runtime, .. } = broker;
    cluster.create_topic("Wide", QUEUES)?;
    cluster.create_topic("Keyed", 1)?;
    runtime.block_on(async {
        for queue in 0..QUEUES {
            producer.send_with(Message::new("Wide", "."), messages::to_queue("Wide", queue)).await?;
        }
        let mut rng = Rng::with_seed(0);
        for _ in 0..MATCHES {
            let body = String::from_iter(iter::repeat_with(|| rng.alphanumeric()).take(100_000));
            producer.send(Message::new("Keyed", body).with_keys(["order"])).await?;
        }
        Result::<()>::Ok(())
    })?;
    broker.fill("Long", 4, MESSAGES)?;
    cluster.create_group("rewound")?;
    cluster.create_group("described")?;
    // mqadmin finds a group's brokers through this topic.
    cluster.create_topic("%RETRY%described", 1)?;
    for topic in (0..TOPICS).map(|number| format!("Topic{number}")) {
        cluster.create_topic(&topic, 1)?;
        let fields =
            [("consumerGroup", "described"), ("topic", &topic), ("queueId", "0"), ("commitOffset", "0")];
        cluster.request(0, UPDATE_CONSUMER_OFFSET, &fields, "")?;
    }
    let groups = Vec::from_iter((0..GROUPS).map(|number| json!({ "groupName": format!("group-{number}") })));
    let groups = json!({ "groupConfigList": groups }).to_string();
    cluster.request(0, UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, &[], &groups)?;
    Ok(())
}

const REWIND: &str = "group reset -g rewound -t Wide --to earliest --yes";
const QUEUES: u32 = 1_000;
const MESSAGES: u32 = 10_240;
const MATCHES: u32 = 64;
const TOPICS: u32 = 100;
const GROUPS: u32 = 1_600;
// From Apache's `RequestCode`.
const UPDATE_CONSUMER_OFFSET: i32 = 15;
const UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST: i32 = 225;
