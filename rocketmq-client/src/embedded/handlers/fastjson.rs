//! JSON in the form of Java's fastjson: object keys that are numbers have no quotes.

use std::io;

use bytes::Bytes;
use serde::Serialize;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, Serializer};

pub(super) fn to_json(value: &impl Serialize) -> Bytes {
    let mut json = Vec::new();
    value
        .serialize(&mut Serializer::with_formatter(&mut json, BareNumberKeys { quotes: Quotes::Outside }))
        .expect("writing strings, numbers and maps keyed by them into memory cannot fail");
    json.into()
}

/// Omits the quotes of number keys. The serializer calls `begin_string` before it says whether a string or a
/// number follows, so the opening quote is written by the next call.
struct BareNumberKeys {
    quotes: Quotes,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Quotes {
    /// Not within a string or key.
    Outside,
    /// A string or key has begun; its opening quote is not written yet.
    Pending,
    /// The opening quote is written.
    Written,
    /// A number key is written without quotes.
    Omitted,
}

impl BareNumberKeys {
    fn open<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        if self.quotes == Quotes::Pending {
            self.quotes = Quotes::Written;
            writer.write_all(b"\"")?;
        }
        Ok(())
    }
}

impl Formatter for BareNumberKeys {
    fn begin_string<W: ?Sized + io::Write>(&mut self, _: &mut W) -> io::Result<()> {
        self.quotes = Quotes::Pending;
        Ok(())
    }

    fn write_string_fragment<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        self.open(writer)?;
        CompactFormatter.write_string_fragment(writer, fragment)
    }

    fn write_char_escape<W: ?Sized + io::Write>(
        &mut self,
        writer: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        self.open(writer)?;
        CompactFormatter.write_char_escape(writer, escape)
    }

    fn write_i64<W: ?Sized + io::Write>(&mut self, writer: &mut W, value: i64) -> io::Result<()> {
        if self.quotes == Quotes::Pending {
            self.quotes = Quotes::Omitted;
        }
        CompactFormatter.write_i64(writer, value)
    }

    fn end_string<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.open(writer)?;
        if self.quotes == Quotes::Written {
            writer.write_all(b"\"")?;
        }
        self.quotes = Quotes::Outside;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn strings_that_are_empty_or_need_escapes_keep_their_quotes() {
        let map = BTreeMap::from([("", "\""), ("a", ""), ("\n", "x\\y")]);
        assert_eq!(to_json(&map), serde_json::to_vec(&map).unwrap());
        let numbers = BTreeMap::from([(-1_i64, 2_i64)]);
        assert_eq!(to_json(&numbers).as_ref(), b"{-1:2}");
    }
}
