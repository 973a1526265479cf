//! Splitting a body into its records.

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

    /// An invalid length yields an error and ends the iteration.
    fn next(&mut self) -> Option<Self::Item> {
        let Self(body) = self;
        if body.is_empty() {
            return None;
        }
        let length = first_record(body).map(<[u8]>::len).inspect_err(|_| *body = Bytes::new());
        Some(length.map(|length| body.split_to(length)))
    }
}

/// The bytes of the record at the start of `body`.
#[inline]
pub(crate) fn first_record(body: &[u8]) -> Result<&[u8], RecordError> {
    let length = body.get(..4).map_or(-1, |mut length| i64::from(length.get_i32()));
    let record =
        usize::try_from(length).ok().filter(|length| *length >= 4).and_then(|length| body.get(..length));
    record.ok_or(RecordError::Length { length, left: body.len() })
}
