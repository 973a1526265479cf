//! Short forms of the values that most tests need.

use std::{num::NonZeroUsize, time::Duration};

use rocketmq_client::MessageQueue;
use rocketmq_transport::Command;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

pub(crate) fn number(request: &Command, field: &str) -> i64 {
    request.field(field).and_then(|value| value.parse().ok()).expect("a number")
}

/// Whether a pull only looks at one message, and buffers nothing.
pub(crate) fn is_check(request: &Command) -> bool {
    number(request, "sysFlag") & 2 == 0 && number(request, "maxMsgNums") == 1
}

pub(crate) fn queue(id: u32) -> MessageQueue {
    MessageQueue::new("orders", "a", id)
}

pub(crate) fn count(number: usize) -> NonZeroUsize {
    NonZeroUsize::new(number).expect("not zero")
}

/// The numbers of queues in the benchmark's grid.
pub(crate) const GRID_QUEUES: [u32; 3] = [4, 64, 256];
/// A `max_buffered` that is smaller than most of the grid's queue counts.
pub(crate) const SMALLEST_BUFFER: usize = 16;

/// The version number that a broker of 4.9.0 reports.
pub(crate) const V4_9_0: i16 = 393;
pub(crate) const V5_5_0: i16 = 513;

/// The producer groups in a heartbeat.
pub(crate) fn groups(heartbeat: &Command) -> Vec<String> {
    let body: serde_json::Value = serde_json::from_slice(heartbeat.body()).expect("JSON");
    let groups = body["producerDataSet"].as_array().expect("a list").iter();
    groups.map(|group| group["groupName"].as_str().expect("a name").to_owned()).collect()
}
