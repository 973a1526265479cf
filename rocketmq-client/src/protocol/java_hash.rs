//! The hash by which brokers compare tags, and Java's producers select queues.

/// `String.hashCode` of Java, which is over UTF-16 units.
pub(crate) fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}
