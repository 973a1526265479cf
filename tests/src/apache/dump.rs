//! Reads a topic with Apache's Java consumer.

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::PathBuf,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use serde::Deserialize;

use super::{
    distribution::Distribution,
    error::HarnessError,
    process::Process,
    wait::{CheckFailed, wait_until},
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

/// A `Dump.java` process. It starts on the first read and serves all later reads, including concurrent ones,
/// because starting it takes longer than most reads.
#[derive(Debug)]
pub(crate) struct Reader {
    distribution: Distribution,
    home: PathBuf,
    java: Mutex<Option<Process>>,
    reads: AtomicU64,
}

impl Reader {
    /// The program will keep its files in `home`.
    pub(crate) fn new(distribution: Distribution, home: PathBuf) -> Self {
        Self { distribution, home, java: Mutex::default(), reads: AtomicU64::default() }
    }

    /// Reads all messages of `topic` in the order of brokers, queues and offsets.
    pub(crate) fn dump(&self, name_server: SocketAddr, topic: &str) -> Result<Vec<Dumped>, HarnessError> {
        let parse = |line: &str| {
            serde_json::from_str(line).map_err(|source| HarnessError::Json {
                what: "a line of Dump",
                text: line.to_owned(),
                source,
            })
        };
        let lines = self.read(name_server, "json", &[topic])?;
        let mut messages: Vec<Dumped> = lines.lines().map(parse).collect::<Result<_, _>>()?;
        messages.sort_by(|a, b| {
            (&a.broker, a.queue_id, a.queue_offset).cmp(&(&b.broker, b.queue_id, b.queue_offset))
        });
        Ok(messages)
    }

    /// One line in `format` for each message of `topics`.
    pub(crate) fn read(
        &self,
        name_server: SocketAddr,
        format: &str,
        topics: &[&str],
    ) -> Result<String, HarnessError> {
        let name = format!("read-{}", self.reads.fetch_add(1, Relaxed));
        let topics = topics.join(" ");
        self.start(name_server)?;
        self.java()
            .iter_mut()
            .try_for_each(|java| java.tell(&format!("{name} {name_server} {format} {topics}")))?;
        let file = self.home.join(name);
        let check = || {
            self.java().iter_mut().try_for_each(Process::check_running)?;
            match fs::read_to_string(file.with_extension("error")) {
                Ok(output) => Err(HarnessError::Unread { topics: topics.clone(), output }.into()),
                Err(_) if file.exists() => Ok(()),
                Err(_) => Err(CheckFailed::NotYet("Java still reads".to_owned())),
            }
        };
        wait_until(|| format!("messages of {topics}"), LIMIT, check)?;
        let lines = fs::read_to_string(&file).and_then(|lines| fs::remove_file(&file).map(|()| lines));
        lines.map_err(HarnessError::io(|| format!("take {file:?}")))
    }

    fn start(&self, name_server: SocketAddr) -> Result<(), HarnessError> {
        let mut java = self.java();
        if java.is_none() {
            let command = self.distribution.command("Dump", &self.home, &[&name_server.to_string()])?;
            *java = Some(Process::spawn("java", command, &self.home)?);
        }
        Ok(())
    }

    fn java(&self) -> MutexGuard<'_, Option<Process>> {
        self.java.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Enough for millions of messages.
const LIMIT: Duration = Duration::from_secs(900);
