//! The fields of a header as a list, for signers and `Debug`.

use std::{borrow::Cow, fmt};

use super::fields::{FieldSink, Fields, Header};
use crate::error::excerpt::field_names;

/// The fields of `header` in the order in which brokers sign them. Each name is there once, with its last
/// value.
pub(super) fn sorted(header: &dyn Header) -> Vec<(String, String)> {
    let mut list = FieldList(Vec::new());
    header.write(&mut Fields::new(&mut list));
    let FieldList(mut fields) = list;
    // After the reversal, the last of equal names comes first. The stable sort keeps it first, and `dedup_by`
    // keeps the first.
    fields.reverse();
    fields.sort_by(|(a, _), (b, _)| a.encode_utf16().cmp(b.encode_utf16()));
    fields.dedup_by(|later, first| later.0 == first.0);
    fields
}

/// The names of the fields of `header` in the order in which they are written, for `Debug`.
pub(super) fn names(header: &dyn Header) -> impl fmt::Debug {
    let mut list = FieldList(Vec::new());
    header.write(&mut Fields::new(&mut list));
    field_names(list.0.into_iter().map(|(name, _)| Cow::Owned(name)))
}

struct FieldList(Vec<(String, String)>);

impl FieldSink for FieldList {
    fn text(&mut self, name: &str, value: &str) {
        self.0.push((name.to_owned(), value.to_owned()));
    }

    fn int(&mut self, name: &str, value: i64) {
        self.0.push((name.to_owned(), value.to_string()));
    }
}
