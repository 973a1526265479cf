//! Splitting a body into its records.

use std::mem;

use bytes::{Buf, Bytes};

use super::error::RecordError;

/// The bytes of each record of a response, or of each entry of a batch. Both begin with their length.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecordSlices(Bytes);

impl RecordSlices {
    pub(crate) const fn new(body: Bytes) -> Self {
        Self(body)
    }
}

impl Iterator for RecordSlices {
    type Item = Result<Bytes, RecordError>;

    /// An impossible length is an error and the end.
    fn next(&mut self) -> Option<Self::Item> {
        let Self(body) = self;
        if body.is_empty() {
            return None;
        }
        let length = body.get(..4).map_or(-1, |mut length| i64::from(length.get_i32()));
        let record = usize::try_from(length).ok().filter(|record| (4..=body.len()).contains(record));
        Some(match record {
            Some(record) => Ok(body.split_to(record)),
            None => Err(RecordError::Length { length, left: mem::take(body).len() }),
        })
    }
}
