//! Writes a header into a slice, a word at a time.

use super::{
    digits::number_to_digits,
    word::{self, Word},
};

/// The part of a slice that is not written yet.
///
/// A text of less than eight bytes is written as a whole word, and the next write overwrites the excess. This
/// takes one comparison and one store, while a copy of the exact length takes a call. The slice therefore
/// needs [`SLACK`] bytes more than are written.
///
/// Once something does not fit, nothing more is written, and [`finish`](Self::finish) returns `None`.
pub(super) struct SliceWriter<'a> {
    rest: &'a mut [u8],
    fits: bool,
}

impl<'a> SliceWriter<'a> {
    pub(super) fn new(slice: &'a mut [u8]) -> Self {
        Self { rest: slice, fits: true }
    }

    /// The number of bytes that are left; `None` if something did not fit.
    pub(super) fn finish(self) -> Option<usize> {
        self.fits.then_some(self.rest.len())
    }

    /// The number of bytes that are left.
    pub(super) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Moves the rest of the slice into a new writer. The caller puts it back.
    #[inline(always)]
    pub(super) fn take(&mut self) -> Self {
        Self { rest: std::mem::take(&mut self.rest), fits: self.fits }
    }

    /// Reserves the next bytes, to be written later.
    pub(super) fn reserve<const N: usize>(&mut self) -> Option<&'a mut [u8; N]> {
        let (reserved, rest) = std::mem::take(&mut self.rest).split_first_chunk_mut().unzip();
        self.fits &= reserved.is_some();
        self.rest = rest.unwrap_or_default();
        reserved
    }

    /// Writes `bytes`.
    #[inline(always)]
    pub(super) fn put<const N: usize>(&mut self, bytes: [u8; N]) {
        self.put_first(bytes, N);
    }

    /// Writes the first `len` bytes of `bytes`.
    #[inline(always)]
    pub(super) fn put_first<const N: usize>(&mut self, bytes: [u8; N], len: usize) {
        if self.rest.len() < N {
            return self.overflow();
        }
        let rest = std::mem::take(&mut self.rest);
        if let Some(first) = rest.first_chunk_mut() {
            *first = bytes;
        }
        self.rest = rest.get_mut(len..).unwrap_or_default();
    }

    /// Discards the rest of the slice, so that nothing more is written.
    #[cold]
    fn overflow(&mut self) {
        *self = SliceWriter { rest: &mut [], fits: false };
    }

    /// Writes `text` unchanged.
    #[inline]
    pub(super) fn put_text(&mut self, text: &str) {
        let text = text.as_bytes();
        if text.len() < word::LEN {
            let word = Word::short(text);
            return self.put_first(word.bits.to_le_bytes(), word.len);
        }
        match std::mem::take(&mut self.rest).split_at_mut_checked(text.len()) {
            Some((first, rest)) => {
                first.copy_from_slice(text);
                self.rest = rest;
            }
            None => self.overflow(),
        }
    }

    /// Writes `value` in decimal. One digit is the most frequent case.
    #[inline]
    pub(super) fn put_decimal(&mut self, value: i64) {
        if let 0..=9 = value {
            return self.put([b'0' + value as u8]);
        }
        if value < 0 {
            if value == i64::from(i32::MIN) {
                // Fast path for the placeholder opaque in every draft head.
                return self.put(*b"-2147483648");
            }
            self.put(*b"-");
        }
        self.put_digits(value.unsigned_abs());
    }

    fn put_digits(&mut self, value: u64) {
        if let 100..=999 = value {
            // Fast path for three digits, which covers most request codes and the version.
            let digits = (value / 100) | (value / 10 % 10) << 8 | (value % 10) << 16;
            return self.put_first((digits | DIGITS).to_le_bytes(), 3);
        }
        if value >= TEN_TO_8 {
            self.put_digits(value / TEN_TO_8);
            return self.put((number_to_digits(value % TEN_TO_8) | DIGITS).to_le_bytes());
        }
        let digits = number_to_digits(value);
        // The last digit is also written if it is zero.
        let zeros = (digits | 1 << 56).trailing_zeros() / 8;
        self.put_first(((digits | DIGITS) >> (8 * zeros)).to_le_bytes(), 8 - zeros as usize);
    }
}

/// The number of bytes that the slice must have beyond those that are written.
pub(super) const SLACK: usize = word::LEN;
const TEN_TO_8: u64 = 100_000_000;
/// Eight zeros as text. The low half of a digit's byte is its value.
const DIGITS: u64 = u64::from_le_bytes(*b"00000000");

#[cfg(test)]
mod tests {
    use super::*;

    /// The text that `write` produces in a slice that is long enough.
    fn written(write: impl Fn(&mut SliceWriter<'_>)) -> String {
        let mut slice = [b'.'; 100];
        let mut output = SliceWriter::new(&mut slice);
        write(&mut output);
        let len = 100 - output.finish().unwrap();
        String::from_utf8(slice[..len].to_vec()).unwrap()
    }

    #[test]
    fn integers_are_written_as_by_the_standard_library() {
        let powers =
            (0..19).map(|power| 10_i64.pow(power)).flat_map(|power| [power - 1, power, -power, 1 - power]);
        let small = (0..100_000).map(|value| value * 1_000 + value % 1_000).chain(-1_000..1_000);
        for value in
            powers.chain(small).chain([i32::MIN.into(), 1_700_000_000_000, i64::MAX, i64::MIN, i64::MIN + 1])
        {
            assert_eq!(written(|output| output.put_decimal(value)), value.to_string());
        }
    }

    #[test]
    fn texts_of_any_length_are_written_in_full() {
        let text = "abcdefghijklmnopqrst";
        for len in 0..=text.len() {
            let expected = format!("<{}>", &text[..len]);
            let both = written(|output| {
                output.put(*b"<");
                output.put_text(&text[..len]);
                output.put(*b">");
            });
            assert_eq!(both, expected);
        }
    }

    #[test]
    fn an_overflow_is_reported_and_ends_the_writing() {
        let mut slice = [0; 10];
        let mut output = SliceWriter::new(&mut slice);
        output.put_text("eleven byte");
        output.put(*b"x");
        assert_eq!(output.finish(), None);
        let mut output = SliceWriter::new(&mut slice);
        assert!(output.reserve::<10>().is_some());
        assert!(output.reserve::<1>().is_none());
        assert_eq!(output.finish(), None);
    }
}
