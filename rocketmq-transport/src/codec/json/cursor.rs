//! A cursor over JSON text.
//!
//! It also reads the dialect of the brokers' JSON library, which writes objects with numbers and objects as
//! names: `{0:"a"}`, `{{"queueId":0}:1}`.

use crate::codec::{error::JsonError, word::is_ascii};

/// A position in UTF-8 text. Everything that is read is validated: numbers follow the grammar of JSON, and
/// strings are closed and contain neither control characters nor unknown escapes.
///
/// Functions that run for each member of a header are `#[inline(always)]`. Rare cases run on a copy, through
/// [`on_copy`](Self::on_copy). This keeps the cursor in registers: a call for each token, with its result
/// written to memory, cost more than parsing the token.
#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) at: usize,
}

impl<'a> Cursor<'a> {
    /// The start of a text that is not validated yet. Fails if it is not UTF-8.
    #[inline(always)]
    pub(super) fn new(bytes: &'a [u8]) -> Result<Self, JsonError> {
        let cursor = Self::of_validated(bytes);
        if is_ascii(bytes) {
            return Ok(cursor);
        }
        match std::str::from_utf8(bytes) {
            Ok(_) => Ok(cursor),
            Err(error) => Err(cursor.error_at(error.valid_up_to(), "UTF-8")),
        }
    }

    /// The start of a text that is known to be UTF-8.
    #[inline(always)]
    pub(super) fn of_validated(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Skips whitespace and returns the next byte.
    #[inline(always)]
    pub(super) fn peek(&mut self) -> Option<u8> {
        match self.byte() {
            Some(b' ' | b'\t' | b'\n' | b'\r') => self.on_copy(Self::peek_after_whitespace),
            byte => byte,
        }
    }

    /// Runs `operation`, a rare case, on a copy of the cursor. The cursor then moves to the end of the copy.
    #[inline(always)]
    pub(super) fn on_copy<T>(&mut self, operation: impl FnOnce(&mut Self) -> T) -> T {
        let mut copy = *self;
        let result = operation(&mut copy);
        *self = copy;
        result
    }

    #[cold]
    #[inline(never)]
    fn peek_after_whitespace(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.byte() {
            self.at += 1;
        }
        self.byte()
    }

    /// Skips whitespace and returns the position of the next byte.
    #[inline(always)]
    pub(super) fn next_position(&mut self) -> usize {
        self.peek();
        self.at
    }

    /// The position after the last token.
    #[inline(always)]
    pub(super) fn position(&self) -> usize {
        self.at
    }

    /// Reads the opening brace of an object.
    #[inline(always)]
    pub(super) fn object(&mut self) -> Result<Members, JsonError> {
        self.expect_byte(b'{', "an object")?;
        Ok(Members { next: NextMember::First })
    }

    /// Fails unless only whitespace is left.
    #[inline(always)]
    pub(super) fn expect_end(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            Some(_) => Err(self.error("the end of the text")),
            None => Ok(()),
        }
    }

    #[cold]
    #[inline(never)]
    pub(super) fn error_at(self, position: usize, expected: &'static str) -> JsonError {
        JsonError::new(position, expected, self.bytes.get(position).copied())
    }

    #[cold]
    #[inline(never)]
    pub(super) fn error(self, expected: &'static str) -> JsonError {
        self.error_at(self.at, expected)
    }

    /// Skips whitespace and `byte`. Fails if another byte is next.
    #[inline(always)]
    pub(super) fn expect_byte(&mut self, byte: u8, expected: &'static str) -> Result<(), JsonError> {
        if self.peek() != Some(byte) {
            return Err(self.error(expected));
        }
        self.at += 1;
        Ok(())
    }

    /// The byte after the next one.
    #[inline(always)]
    pub(super) fn second_byte(&self) -> Option<u8> {
        self.bytes.get(self.at + 1).copied()
    }

    /// Skips `text` if it is next, and returns whether it was.
    #[inline(always)]
    pub(super) fn consume<const N: usize>(&mut self, text: &[u8; N]) -> bool {
        let found = self.bytes[self.at..].starts_with(text);
        if found {
            self.at += N;
        }
        found
    }

    /// The next byte, which may be whitespace.
    #[inline(always)]
    pub(super) fn byte(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }
}

/// The members of an object whose opening brace has been read.
pub(super) struct Members {
    next: NextMember,
}

enum NextMember {
    First,
    Later,
}

impl Members {
    /// Whether there is another member. If so, the caller reads its name, colon and value before the next
    /// call. Otherwise the closing brace has been read.
    #[inline(always)]
    pub(super) fn has_next(&mut self, cursor: &mut Cursor<'_>) -> Result<bool, JsonError> {
        match (cursor.peek(), &self.next) {
            (Some(b'}'), _) => {
                cursor.at += 1;
                return Ok(false);
            }
            (Some(b','), NextMember::Later) => cursor.at += 1,
            (_, NextMember::Later) => return Err(cursor.error("a comma or the end of the object")),
            (_, NextMember::First) => self.next = NextMember::Later,
        }
        Ok(true)
    }
}
