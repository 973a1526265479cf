//! Which messages of a topic a consumer receives.

use std::borrow::Cow;

use crate::protocol::heartbeat::tags_of;

/// Selects the messages of a topic that a consumer receives. The broker applies it.
///
/// A text converts to one: `"*".into()`, `"paid || shipped".into()`, `"sql: amount > 5.0".parse()?`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageFilter {
    /// Every message. Default.
    #[default]
    All,
    /// Messages with one of these tags: at least one, none of them blank or `*`.
    Tags(Vec<String>),
    /// Messages whose properties match an expression of SQL92, such as `colour = 'red' AND weight > 5.0`. A property is read as the type of the
    /// number that it is compared with, so `weight > 5` skips a weight of `7.5`. An expression that brokers cannot read makes
    /// [`receive`](crate::MessageConsumer::receive) fail.
    Sql(String),
    /// Tags as Java's `subscribe` takes them: `TagA||TagB`. Brokers get this exact text, by which `mqadmin consumerStatus` compares the members
    /// of a group. `*` and an empty text stand for all messages. Any other text needs a tag other than `*`, or it would skip them all.
    TagExpression(String),
}

impl MessageFilter {
    /// Messages with one of `tags`.
    pub fn tags<T: Into<String>>(tags: impl IntoIterator<Item = T>) -> Self {
        Self::Tags(tags.into_iter().map(Into::into).collect())
    }

    /// Whether brokers read the expression as it is meant. To them, an empty one and `*` stand for all messages.
    pub(crate) fn is_valid(&self) -> bool {
        let is_tag = |tag: &String| tag != "*" && tags_of(tag).eq([tag]);
        match self {
            Self::Tags(tags) => !tags.is_empty() && tags.iter().all(is_tag),
            Self::TagExpression(tags) => is_all(tags) || tags_of(tags).any(|tag| tag != "*"),
            Self::Sql(expression) => !expression.trim().is_empty(),
            Self::All => true,
        }
    }

    /// The type and the expression, as the protocol has them.
    pub(super) fn expression(&self) -> (&'static str, Cow<'_, str>) {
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
