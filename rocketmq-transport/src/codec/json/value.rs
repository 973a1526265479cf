//! Reads JSON values of every form.

use super::{cursor::Cursor, plain::plain_len};
use crate::codec::error::JsonError;

impl<'a> Cursor<'a> {
    /// Skips a value of any type.
    pub(super) fn skip_value(&mut self) -> Result<(), JsonError> {
        self.scan_value(MAX_DEPTH, &mut |_, _| ())
    }

    /// Skips a value that contains others at most `depth` levels deep. Calls `unquoted_name` with the start
    /// and end of each name that is not a string. Names within names are not reported.
    pub(super) fn scan_value(
        &mut self,
        depth: usize,
        unquoted_name: &mut dyn FnMut(usize, usize),
    ) -> Result<(), JsonError> {
        match self.peek() {
            Some(b'{' | b'[') if depth == 0 => Err(self.error("no deeper nesting")),
            Some(b'{') => self.scan_object(depth, unquoted_name),
            Some(b'[') => self.scan_list(depth, unquoted_name),
            _ => self.scalar().map(drop),
        }
    }

    fn scan_object(
        &mut self,
        depth: usize,
        unquoted_name: &mut dyn FnMut(usize, usize),
    ) -> Result<(), JsonError> {
        let mut members = self.object()?;
        while members.has_next(self)? {
            let (start, end) = self.name_range(depth)?;
            if self.bytes[start] != b'"' {
                unquoted_name(start, end);
            }
            self.scan_value(depth - 1, unquoted_name)?;
        }
        Ok(())
    }

    fn scan_list(
        &mut self,
        depth: usize,
        unquoted_name: &mut dyn FnMut(usize, usize),
    ) -> Result<(), JsonError> {
        self.expect_byte(b'[', "a list")?;
        if self.peek() == Some(b']') {
            return self.expect_byte(b']', "the end of the list");
        }
        loop {
            self.scan_value(depth - 1, unquoted_name)?;
            match self.peek() {
                Some(b',') => self.at += 1,
                Some(b']') => return self.expect_byte(b']', "the end of the list"),
                _ => return Err(self.error("a comma or the end of the list")),
            }
        }
    }

    /// Reads a name and a scalar. Returns both as written.
    #[inline(never)]
    pub(super) fn member(&mut self) -> Result<(&'a [u8], &'a [u8]), JsonError> {
        Ok((self.name()?, self.scalar()?))
    }

    /// Reads the name of a member and its colon. Returns the name as written: a string, number or object.
    pub(super) fn name(&mut self) -> Result<&'a [u8], JsonError> {
        let (start, end) = self.name_range(MAX_DEPTH)?;
        Ok(&self.bytes[start..end])
    }

    /// Reads the name of a member and its colon. Returns the start and end of the name, whose values may nest
    /// less than `depth` levels deep.
    fn name_range(&mut self, depth: usize) -> Result<(usize, usize), JsonError> {
        let start = self.next_position();
        match self.byte() {
            Some(b'"') => self.string().map(drop)?,
            Some(b'-' | b'0'..=b'9') => self.number().map(drop)?,
            Some(b'{') if depth > 1 => self.scan_value(depth - 2, &mut |_, _| ())?,
            _ => return Err(self.error("a name")),
        }
        let end = self.at;
        self.expect_byte(b':', "a colon")?;
        Ok((start, end))
    }

    /// Reads a string, number, boolean or null. Returns it as written.
    pub(super) fn scalar(&mut self) -> Result<&'a [u8], JsonError> {
        match self.peek() {
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ => self.literal(),
        }
    }

    fn literal(&mut self) -> Result<&'a [u8], JsonError> {
        let rest = &self.bytes[self.at..];
        let Some(b't' | b'f' | b'n') = rest.first() else {
            return Err(self.error("a string, number, boolean or null"));
        };
        let word = [&b"true"[..], b"false", b"null"].into_iter().find(|word| rest.starts_with(word));
        let word = word.ok_or_else(|| self.error("true, false or null"))?;
        self.at += word.len();
        Ok(word)
    }

    fn number(&mut self) -> Result<&'a [u8], JsonError> {
        let start = self.at;
        if self.byte() == Some(b'-') {
            self.at += 1;
        }
        match self.byte() {
            Some(b'0') => self.at += 1,
            _ => self.digits()?,
        }
        if self.byte() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if let Some(b'e' | b'E') = self.byte() {
            self.at += 1;
            if let Some(b'+' | b'-') = self.byte() {
                self.at += 1;
            }
            self.digits()?;
        }
        Ok(&self.bytes[start..self.at])
    }

    fn digits(&mut self) -> Result<(), JsonError> {
        let start = self.at;
        while let Some(b'0'..=b'9') = self.byte() {
            self.at += 1;
        }
        if self.at == start { Err(self.error("a digit")) } else { Ok(()) }
    }

    /// Reads a string. Returns it with its quotes.
    fn string(&mut self) -> Result<&'a [u8], JsonError> {
        let start = self.at;
        self.at += 1;
        loop {
            self.at += plain_len(&self.bytes[self.at..]);
            if self.byte() == Some(b'"') {
                self.at += 1;
                return Ok(&self.bytes[start..self.at]);
            }
            self.escape()?;
        }
    }

    /// Skips an escape. Any other character is an error.
    fn escape(&mut self) -> Result<(), JsonError> {
        match self.byte() {
            Some(b'\\') => {}
            Some(_) => return Err(self.error("an escape in place of a control character")),
            None => return Err(self.error("the end of a string")),
        }
        match self.bytes.get(self.at + 1) {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => self.at += 2,
            Some(b'u') => {
                let digits = self.bytes.get(self.at + 2..self.at + 6).unwrap_or_default();
                if digits.is_empty() || !digits.iter().all(u8::is_ascii_hexdigit) {
                    return Err(self.error("an escape with four hexadecimal digits"));
                }
                self.at += 6;
            }
            _ => return Err(self.error("a known escape")),
        }
        Ok(())
    }
}

/// The maximum nesting of values. Known peers use at most eight levels.
pub(super) const MAX_DEPTH: usize = 64;
