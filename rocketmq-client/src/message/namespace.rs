//! Namespaces, which separate the topics and groups of a cluster's tenants.

use std::{borrow::Cow, sync::Arc};

use super::queue::{DEAD_LETTER_PREFIX, RETRY_PREFIX};

/// A client's namespace (Java's `NamespaceUtil`). On brokers, it prefixes topic and group names. The client
/// and the application use unprefixed names, so the prefix is added in requests and stripped from responses.
#[derive(Clone, Debug, Default)]
pub(crate) struct Namespace {
    /// The namespace and the separator behind it. `None` if the client has no namespace.
    prefix: Option<Arc<str>>,
}

impl Namespace {
    pub(crate) fn new(name: &str) -> Self {
        Self { prefix: Some(format!("{name}{SEPARATOR}").into()) }
    }

    /// The name of the namespace.
    #[inline]
    pub(crate) fn name(&self) -> Option<&str> {
        self.prefix.as_deref().map(|prefix| prefix.trim_end_matches(SEPARATOR))
    }

    /// The name of a topic or a group as brokers know it.
    #[inline]
    pub(crate) fn qualify<'a>(&self, name: &'a str) -> Cow<'a, str> {
        match &self.prefix {
            None => Cow::Borrowed(name),
            Some(prefix) => add(prefix, name),
        }
    }

    /// Strips the namespace from a broker-side topic name. `None` if the topic belongs to another namespace.
    pub(crate) fn strip<'a>(&self, topic: &'a str) -> Option<Cow<'a, str>> {
        let Some(prefix) = &self.prefix else { return Some(Cow::Borrowed(topic)) };
        let (kind, name) = split(topic);
        match name.strip_prefix(&**prefix) {
            Some(name) if kind.is_empty() => Some(Cow::Borrowed(name)),
            Some(name) => Some(Cow::Owned(format!("{kind}{name}"))),
            None => is_shared(topic).then_some(Cow::Borrowed(topic)),
        }
    }
}

#[cold]
fn add<'a>(prefix: &str, name: &'a str) -> Cow<'a, str> {
    let (kind, rest) = split(name);
    if rest.is_empty() || rest.starts_with(prefix) || is_shared(name) {
        return Cow::Borrowed(name);
    }
    Cow::Owned(format!("{kind}{prefix}{rest}"))
}

/// Splits the prefix of retry and dead letter topics from the name of their group.
fn split(name: &str) -> (&str, &str) {
    let kind = [RETRY_PREFIX, DEAD_LETTER_PREFIX].into_iter().find(|kind| name.starts_with(kind));
    name.split_at(kind.map_or(0, str::len))
}

/// Whether a topic or a group belongs to the brokers, and is the same in all namespaces (`TopicValidator`,
/// `MixAll`).
pub(crate) fn is_shared(name: &str) -> bool {
    SHARED_TOPICS.contains(&name)
        || SHARED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || name.ends_with(REPLY_TOPIC)
}

const SEPARATOR: char = '%';
const SHARED_PREFIXES: [&str; 2] = ["rmq_sys_", "CID_RMQ_SYS_"];
/// The suffix of the topic through which brokers forward replies. The cluster name precedes it.
pub(crate) const REPLY_TOPIC: &str = "_REPLY_TOPIC";
const SHARED_TOPICS: [&str; 10] = [
    "BenchmarkTest",
    "CHECKPOINT_TOPIC",
    "OFFSET_MOVED_EVENT",
    "RMQ_SYS_TRACE_TOPIC",
    "RMQ_SYS_TRANS_HALF_TOPIC",
    "RMQ_SYS_TRANS_OP_HALF_TOPIC",
    "SCHEDULE_TOPIC_XXXX",
    "SELF_TEST_TOPIC",
    "TBW102",
    "TRANS_CHECK_MAX_TIME_TOPIC",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_the_form_that_java_gives_them_and_read_as_they_were() {
        let namespace = Namespace::new("shop");
        for (name, qualified) in [
            ("orders", "shop%orders"),
            ("%RETRY%billing", "%RETRY%shop%billing"),
            ("%DLQ%billing", "%DLQ%shop%billing"),
            ("other%orders", "shop%other%orders"),
            ("TBW102", "TBW102"),
            ("rmq_sys_wheel_timer", "rmq_sys_wheel_timer"),
            ("CID_RMQ_SYS_TRANS", "CID_RMQ_SYS_TRANS"),
            ("DefaultCluster_REPLY_TOPIC", "DefaultCluster_REPLY_TOPIC"),
        ] {
            assert_eq!(namespace.qualify(name), qualified);
            assert_eq!(namespace.qualify(qualified), qualified, "it is added once");
            assert_eq!(namespace.strip(qualified).as_deref(), Some(name));
        }
        assert_eq!(namespace.qualify(""), "");
        for foreign in ["orders", "other%orders", "%RETRY%billing", "shopping%orders"] {
            assert_eq!(namespace.strip(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn without_a_namespace_names_stay_as_they_are() {
        let namespace = Namespace::default();
        assert_eq!(namespace.name(), None);
        for name in ["orders", "shop%orders", "%RETRY%shop%billing"] {
            assert_eq!(namespace.qualify(name), name);
            assert_eq!(namespace.strip(name).as_deref(), Some(name));
        }
    }
}
