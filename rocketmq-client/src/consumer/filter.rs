//! Which messages of a topic a consumer receives.

use std::borrow::Cow;

use crate::protocol::heartbeat::tags_of;

/// Selects the messages of a topic that a consumer receives. The broker applies it.
///
/// Strings convert to filters: `"*".into()`, `"paid || shipped".into()`, `"sql: amount > 5.0".parse()?`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageFilter {
    /// Every message. Default.
    #[default]
    All,
    /// Messages with any of these tags. The list must not be empty, and no tag may be blank or `*`.
    Tags(Vec<String>),
    /// Messages whose properties match an SQL92 expression, such as `colour = 'red' AND weight > 5.0`.
    ///
    /// A property is parsed as the type of the number that it is compared with, so `weight > 5` skips a
    /// weight of `7.5`. If brokers cannot parse the expression, [`receive`](crate::MessageConsumer::receive)
    /// fails.
    Sql(String),
    /// A tag expression in the syntax of Java's `subscribe`, such as `TagA||TagB`.
    ///
    /// The string is sent to brokers unchanged, which matters because `mqadmin consumerStatus` compares it
    /// across a group's members. `*` and the empty string match all messages. Any other expression must
    /// contain a tag other than `*`, because it would otherwise match nothing.
    TagExpression(String),
}

impl MessageFilter {
    /// Messages with one of `tags`.
    pub fn tags<T: Into<String>>(tags: impl IntoIterator<Item = T>) -> Self {
        Self::Tags(tags.into_iter().map(Into::into).collect())
    }

    /// Whether brokers will interpret the filter as intended. They treat an empty expression and `*` as
    /// matching all messages.
    pub(crate) fn is_valid(&self) -> bool {
        let is_tag = |tag: &String| tag != "*" && tags_of(tag).eq([tag]);
        match self {
            Self::Tags(tags) => !tags.is_empty() && tags.iter().all(is_tag),
            Self::TagExpression(tags) => is_all(tags) || tags_of(tags).any(|tag| tag != "*"),
            Self::Sql(expression) => !expression.trim().is_empty(),
            Self::All => true,
        }
    }

    /// Returns the expression type and the expression in wire format.
    pub(crate) fn expression(&self) -> (&'static str, Cow<'_, str>) {
        match self {
            Self::All => ("TAG", Cow::Borrowed("*")),
            Self::Tags(tags) => ("TAG", Cow::Owned(tags.join(" || "))),
            Self::TagExpression(tags) if is_all(tags) => Self::All.expression(),
            Self::TagExpression(tags) => ("TAG", Cow::Borrowed(tags)),
            Self::Sql(expression) => ("SQL92", Cow::Borrowed(expression)),
        }
    }

    /// Checks the tag again, because brokers compare hashes of tags.
    pub(super) fn accepts<'t>(&self, tag: impl FnOnce() -> Option<&'t str>) -> bool {
        match self {
            Self::Tags(tags) => tag().is_some_and(|tag| tags.iter().any(|known| known == tag)),
            Self::TagExpression(tags) => {
                is_all(tags) || tag().is_some_and(|tag| tags_of(tags).any(|known| known == tag))
            }
            Self::All | Self::Sql(_) => true,
        }
    }
}

fn is_all(tag_expression: &str) -> bool {
    matches!(tag_expression, "" | "*")
}
