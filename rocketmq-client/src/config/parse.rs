//! Parsing settings from strings.

use std::{
    str::FromStr,
    time::{SystemTime, UNIX_EPOCH},
};

use rocketmq_transport::{ParseSettingError, text::trim};

#[cfg(feature = "embedded-broker")]
use crate::embedded::AutoCreateTopics;
use crate::{
    admin::{TopicMessageType, TopicPermission},
    consumer::{Allocation, InvalidOffset, MessageFilter, QueuePosition},
    message::compression::CompressionFormat,
    offsets::TimeBoundary,
    producer::{Duplicates, QueueSelector, WhenUnreachable},
    protocol::{consume::pop::StartPosition, heartbeat::tags_of},
};

/// Implements `FromStr` for an enum by the names of its variants.
macro_rules! names {
    ($type:ty: $($name:literal => $variant:ident),+) => {
        /// Accepts, in upper or lower case:
        $(#[doc = concat!("- `", $name, "`")])+
        impl FromStr for $type {
            type Err = ParseSettingError;

            fn from_str(text: &str) -> Result<Self, ParseSettingError> {
                ParseSettingError::choose(text, &[$(($name, Self::$variant)),+])
            }
        }
    };
}

names!(Duplicates: "allow" => Allow, "forbid" => Forbid);
names!(WhenUnreachable: "wait" => Wait, "fail" => Fail);
names!(QueueSelector: "java-string" => JavaString, "java-integer" => JavaInteger, "java-long" => JavaLong, "go" => Go, "go-sorted" => GoSorted, "jump-hash" => JumpHash);
names!(StartPosition: "earliest" => Earliest, "latest" => Latest);
names!(InvalidOffset: "earliest" => Earliest, "latest" => Latest, "fail" => Fail);
names!(Allocation: "average" => Average, "circular" => Circular, "consistent-hash" => ConsistentHash);
names!(TimeBoundary: "lower" => Lower, "upper" => Upper);
names!(TopicPermission: "read-write" => ReadWrite, "read" => Read, "write" => Write);
names!(TopicMessageType: "normal" => Normal, "fifo" => Fifo, "delay" => Delay, "transaction" => Transaction, "mixed" => Mixed, "priority" => Priority);
#[cfg(feature = "zstd")]
names!(CompressionFormat: "zlib" => Zlib, "lz4" => Lz4, "zstd" => Zstd);
#[cfg(not(feature = "zstd"))]
names!(CompressionFormat: "zlib" => Zlib, "lz4" => Lz4);
#[cfg(feature = "embedded-broker")]
names!(AutoCreateTopics: "on" => On, "off" => Off);

/// Accepts `earliest`, `latest`, an offset such as `offset:42`, or a time with its zone such as
/// `2026-05-01T12:00:00Z` or `2026-05-01 20:00:00+08:00`.
impl FromStr for QueuePosition {
    type Err = ParseSettingError;

    fn from_str(text: &str) -> Result<Self, ParseSettingError> {
        let text = trim(text);
        let position = match after_label(text, "offset") {
            Some(offset) => offset.parse().ok().filter(|offset| *offset >= 0).map(Self::Offset),
            None => {
                ParseSettingError::choose(text, &[("earliest", Self::Earliest), ("latest", Self::Latest)])
                    .ok()
                    .or_else(|| time_with_zone(text).map(Self::Time))
            }
        };
        let expected = "earliest, latest, an offset such as offset:42, or a time such as 2026-05-01T12:00:00Z or 2026-05-01T20:00:00+08:00";
        position.ok_or_else(|| ParseSettingError::new(text, expected))
    }
}

/// A time of RFC 3339. The zone is required, since the members of a group may run in different ones.
fn time_with_zone(text: &str) -> Option<SystemTime> {
    let utc = |text: &str| humantime::parse_rfc3339(&text.replacen(' ', "T", 1)).ok();
    if text.ends_with('Z') {
        return utc(text);
    }
    let (clock, offset) = text.split_at(text.rfind(['+', '-'])?);
    let clock = utc(&format!("{clock}Z"))?;
    let shift = utc(&format!("1970-01-01T{}:00Z", &offset[1..]))?.duration_since(UNIX_EPOCH).ok()?;
    let time = if offset.starts_with('+') { clock.checked_sub(shift) } else { clock.checked_add(shift) };
    time.filter(|time| *time >= UNIX_EPOCH)
}

/// Accepts `*` or an empty string for all messages, tags such as `paid || shipped`, or an expression such as
/// `sql: amount > 5.0`.
///
/// Tags with characters other than letters, digits, `_`, `-` and `.`, and the tag `all`, need a prefix:
/// `tags: on hold || paid`. Otherwise a mistake such as `paid, shipped` would be read as a single tag, and
/// the group would skip every message.
impl FromStr for MessageFilter {
    type Err = ParseSettingError;

    fn from_str(text: &str) -> Result<Self, ParseSettingError> {
        let is_plain = |tag: &str| {
            !tag.eq_ignore_ascii_case("all") && tag.chars().all(|c| c.is_alphanumeric() || "_-.".contains(c))
        };
        let filter = if text.is_empty() || text.trim() == "*" {
            Some(Self::All)
        } else if let Some(expression) = after_label(text, "sql") {
            Some(Self::Sql(expression.to_owned()))
        } else if let Some(list) = after_label(text, "tags") {
            Some(Self::tags(tags(list)))
        } else {
            tags(text).all(is_plain).then(|| Self::tags(tags(text)))
        };
        let expected = "`*`, tags such as `paid || shipped` or `tags: on hold`, or an expression such as `sql: amount > 5.0`";
        filter.filter(Self::is_valid).ok_or_else(|| ParseSettingError::new(text, expected))
    }
}

/// Accepts the same strings as [`from_str`](Self::from_str), as in `subscribe("orders", "*".into())`. An
/// invalid string makes the consumer's `build` fail.
impl From<&str> for MessageFilter {
    fn from(text: &str) -> Self {
        text.parse().unwrap_or(Self::Tags(Vec::new()))
    }
}

/// Trims all Unicode white space, because pasted tags can contain some that Java would treat as part of the
/// tag.
fn tags(list: &str) -> impl Iterator<Item = &str> {
    tags_of(list).map(str::trim)
}

/// The rest of a text that begins with `label` and a colon.
fn after_label<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    let (found, rest) = text.split_once(':')?;
    found.trim().eq_ignore_ascii_case(label).then(|| rest.trim())
}
