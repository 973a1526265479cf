//! Reads frames with a JSON header, in one pass.

use std::ops::Range;

use memchr::memmem::Finder;

use super::decimal;
use crate::Result;

/// The length of the frame at the start of `bytes`. `None` if it is not complete.
#[inline]
pub(crate) fn frame_len(bytes: &[u8]) -> Option<usize> {
    let len = 4 + u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    (bytes.len() >= len).then_some(len)
}

/// The header of a complete frame.
#[inline]
pub(crate) fn header_bytes(frame: &[u8]) -> Result<&[u8]> {
    let &[_, high, middle, low] = frame.get(4..8).and_then(<[u8]>::first_chunk).ok_or("no header")?;
    let len = u32::from_be_bytes([0, high, middle, low]) as usize;
    Ok(frame.get(8..8 + len).ok_or("a header that is longer than its frame")?)
}

/// The bits of the opaque of a complete frame. `finder` searches [`OPAQUE`], and nothing else is read.
#[inline]
pub(crate) fn opaque(frame: &[u8], finder: &Finder<'_>) -> Result<u32> {
    let header = header_bytes(frame)?;
    let digits = finder.find(header).ok_or("no opaque")? + OPAQUE.len();
    let (opaque, _) = decimal::read(&header[digits..]).ok_or("an opaque without digits")?;
    Ok(i32::try_from(opaque)?.cast_unsigned())
}

pub(crate) const OPAQUE: &[u8] = b"\"opaque\":";

/// The parts of a header that all responses have.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RawHeader {
    pub(crate) code: i32,
    pub(crate) flag: i32,
    pub(crate) opaque: u32,
}

/// Reads a header to its end, and passes the name and the value of each field to `field`, with their escapes.
#[inline]
pub(crate) fn header<'a>(bytes: &'a [u8], mut field: impl FnMut(&'a [u8], &'a [u8])) -> Result<RawHeader> {
    std::str::from_utf8(bytes)?;
    let mut parser = HeaderParser { bytes, at: 0 };
    let mut header = RawHeader::default();
    parser.token(b'{')?;
    loop {
        let name = parser.string()?;
        parser.token(b':')?;
        match &bytes[name] {
            b"code" => header.code = parser.int()?,
            b"flag" => header.flag = parser.int()?,
            b"opaque" => header.opaque = parser.int()?,
            b"version" => _ = parser.int::<i32>()?,
            b"extFields" => parser.fields(&mut field)?,
            _ => _ = parser.string()?,
        }
        if parser.ends_object()? {
            break;
        }
    }
    if parser.at == bytes.len() { Ok(header) } else { Err("bytes behind the header".into()) }
}

struct HeaderParser<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> HeaderParser<'a> {
    #[inline]
    fn token(&mut self, byte: u8) -> Result<()> {
        if self.peek() != Some(byte) {
            return Err(format!("no {:?} at byte {}", char::from(byte), self.at).into());
        }
        self.at += 1;
        Ok(())
    }

    /// The next byte that is no white space.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.bytes.get(self.at) {
            self.at += 1;
        }
        self.bytes.get(self.at).copied()
    }

    #[inline]
    fn string(&mut self) -> Result<Range<usize>> {
        self.token(b'"')?;
        let start = self.at;
        loop {
            match self.bytes.get(self.at) {
                Some(b'"') => break,
                Some(b'\\') => self.at += 2,
                Some(_) => self.at += 1,
                None => return Err("a string without an end".into()),
            }
        }
        self.at += 1;
        Ok(start..self.at - 1)
    }

    #[inline]
    fn int<T: TryFrom<i64>>(&mut self) -> Result<T> {
        self.peek();
        let (value, len) = decimal::read(&self.bytes[self.at..]).ok_or("no number")?;
        self.at += len;
        T::try_from(value).map_err(|_| "a number out of range".into())
    }

    #[inline]
    fn fields(&mut self, field: &mut impl FnMut(&'a [u8], &'a [u8])) -> Result<()> {
        self.token(b'{')?;
        if self.peek() == Some(b'}') {
            return self.token(b'}');
        }
        loop {
            let name = self.string()?;
            self.token(b':')?;
            let value = self.string()?;
            field(&self.bytes[name], &self.bytes[value]);
            if self.ends_object()? {
                return Ok(());
            }
        }
    }

    /// Reads a comma or the end of an object, and returns whether it was the end.
    #[inline]
    fn ends_object(&mut self) -> Result<bool> {
        let ends = match self.peek() {
            Some(b'}') => true,
            Some(b',') => false,
            _ => return Err("neither a comma nor the end of an object".into()),
        };
        self.at += 1;
        Ok(ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{SEND, SendHeader, write};

    #[test]
    fn a_header_is_read_to_its_end() {
        let mut frame = Vec::new();
        write::send(&mut frame, SEND, &SendHeader::numbered(3), 1_000_000_007, 0);
        assert_eq!(frame_len(&frame), Some(frame.len()));
        assert_eq!(frame_len(&frame[..frame.len() - 1]), None);
        assert_eq!(opaque(&frame, &Finder::new(OPAQUE)).expect("an opaque"), 1_000_000_007);

        let mut fields = Vec::new();
        let header = header(&frame[8..], |name, value| fields.push((name, value))).expect("a header");
        assert_eq!((header.code, header.opaque, header.flag), (310, 1_000_000_007, 0));
        assert_eq!(fields.len(), 11);
        assert_eq!(fields[4], (&b"e"[..], &b"3"[..]));
    }

    #[test]
    fn an_incomplete_header_is_an_error() {
        let bytes = br#"{"code":0,"extFields":{"a":"\"b"},"flag":1,"opaque":7}"#;
        assert!(header(bytes, |_, _| ()).is_ok());
        for len in 0..bytes.len() {
            assert!(header(&bytes[..len], |_, _| ()).is_err(), "{len}");
        }
    }
}
