//! The filters of subscriptions.

use std::collections::BTreeMap;

use rocketmq_transport::Code;

use crate::{
    embedded::{refusal::RequestRefusal, state::store::MessageContent},
    message::properties,
    protocol::{heartbeat::tags_of, served::code},
    runtime::sync::Mutex,
};

/// A filter by tags (`FilterAPI`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    All,
    /// Messages that have one of these tags.
    Tags(Vec<String>),
}

impl Filter {
    /// Parses `expression`, such as `a || b`. Its language `kind` must be `TAG` or empty, which means the
    /// same.
    pub(crate) fn parse(expression: &str, kind: &str) -> Result<Self, RequestRefusal> {
        if !matches!(kind, "" | "TAG") {
            let remark = format!("the embedded broker does not support consumers that filter by {kind}");
            return Err(RequestRefusal::new(Code::SYSTEM_ERROR, remark));
        }
        if matches!(expression, "" | "*") {
            return Ok(Self::All);
        }
        if expression.split("||").all(str::is_empty) {
            let remark = "parse the consumer's subscription failed";
            return Err(RequestRefusal::new(code::SUBSCRIPTION_PARSE_FAILED, remark));
        }
        Ok(Self::Tags(tags_of(expression).map(str::to_owned).collect()))
    }

    pub(crate) fn matches(&self, content: &MessageContent) -> bool {
        match self {
            Self::All => true,
            Self::Tags(tags) => {
                content.property(properties::TAGS).is_some_and(|tag| tags.iter().any(|known| known == tag))
            }
        }
    }
}

/// The filter with which each group has last read each topic. Unlike a heartbeat, it outlasts the consumer.
#[derive(Debug, Default)]
pub(crate) struct GroupFilters(Mutex<BTreeMap<(String, String), Filter>>);

impl GroupFilters {
    /// Notes the filter of a read. Beyond the limit, further groups count as reading all messages.
    pub(crate) fn record(&self, group: &str, topic: &str, filter: &Filter) {
        let key = (group.to_owned(), topic.to_owned());
        let mut filters = self.0.lock();
        if filters.len() < MAX_FILTERS || filters.contains_key(&key) {
            filters.insert(key, filter.clone());
        }
    }

    /// [`Filter::All`] if the group has not read the topic.
    pub(crate) fn get(&self, group: &str, topic: &str) -> Filter {
        self.0.lock().get(&(group.to_owned(), topic.to_owned())).cloned().unwrap_or(Filter::All)
    }
}

/// Bounds the memory that clients can consume with arbitrary group names.
const MAX_FILTERS: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_parsed_as_in_java() {
        let tags = |tags: &[&str]| Ok(Filter::Tags(tags.iter().map(|&tag| tag.to_owned()).collect()));
        assert_eq!(Filter::parse("*", "TAG"), Ok(Filter::All));
        assert_eq!(Filter::parse("", ""), Ok(Filter::All));
        assert_eq!(Filter::parse(" a ||b||", "TAG"), tags(&["a", "b"]));
        assert_eq!(Filter::parse(" || ", "TAG"), tags(&[]), "no message has an empty tag");
        assert_eq!(Filter::parse("||", "TAG").unwrap_err().code, code::SUBSCRIPTION_PARSE_FAILED);
        let unknown = Filter::parse("a > 1", "SQL92").unwrap_err();
        assert!(unknown.remark.contains("SQL92"), "{unknown:?}");
    }
}
