//! Reads a topic with Apache's Java consumer.

use std::{collections::BTreeMap, net::SocketAddr, path::Path, time::Duration};

use serde::Deserialize;

use super::{
    distribution::Distribution,
    error::HarnessError,
    jvm,
    process::{run, watched},
};

/// A stored message, as the Java consumer has received it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Dumped {
    /// The topic.
    pub topic: String,
    /// The name of the broker.
    pub broker: String,
    /// The queue at the broker.
    pub queue_id: i32,
    /// The offset in the queue.
    pub queue_offset: i64,
    /// The unique key, which the producer has set.
    pub msg_id: String,
    /// The keys, separated by spaces.
    pub keys: Option<String>,
    /// The tag.
    pub tags: Option<String>,
    /// The application's flag.
    pub flag: i32,
    /// The length of the body in bytes.
    pub body_len: usize,
    /// The size of the whole record at the broker in bytes.
    pub store_size: usize,
    /// The SHA-256 digest of the body in lower-case hexadecimal digits.
    pub body_sha256: String,
    /// All properties, including those that the client and the broker have added.
    pub properties: BTreeMap<String, String>,
}

/// Reads all messages of `topic` in the order of brokers, queues and offsets. The files of the consumer are in
/// `folder`.
pub(crate) fn dump(
    distribution: &Distribution,
    folder: &Path,
    name_server: SocketAddr,
    topic: &str,
) -> Result<Vec<Dumped>, HarnessError> {
    let lines = read(distribution, folder, name_server, "json", &[topic])?;
    let parse = |line| {
        serde_json::from_slice(line).map_err(|source| HarnessError::Json {
            what: "a line of Dump",
            text: String::from_utf8_lossy(line).into_owned(),
            source,
        })
    };
    let mut messages: Vec<Dumped> = lines
        .split(|&byte| byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(parse)
        .collect::<Result<_, _>>()?;
    messages.sort_by(|a, b| {
        (&a.broker, a.queue_id, a.queue_offset).cmp(&(&b.broker, b.queue_id, b.queue_offset))
    });
    Ok(messages)
}

/// The output of `Dump.java` in `format`.
pub(crate) fn read(
    distribution: &Distribution,
    folder: &Path,
    name_server: SocketAddr,
    format: &str,
    topics: &[&str],
) -> Result<Vec<u8>, HarnessError> {
    let home = folder.join(format!("dump-{}", topics.join("-")));
    let machine = jvm::arguments(&home, &distribution.class_path());
    let mut java = watched("java");
    java.arg("-Xmx256m").args(machine.map_err(HarnessError::io(|| format!("write to {home:?}")))?);
    java.args(["Dump", &name_server.to_string(), format]).args(topics);
    run("java", java, &home, LIMIT)
}

/// Enough for millions of messages.
const LIMIT: Duration = Duration::from_secs(900);
