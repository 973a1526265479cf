//! The hash by which brokers compare tags, and Java's producers select queues.

/// Java's `String.hashCode`, computed over UTF-16 code units.
pub(crate) fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}
