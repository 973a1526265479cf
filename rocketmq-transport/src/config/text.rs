//! Cleans up text from files and environment variables: encodings, byte order marks and quotes. Shared with
//! `rocketmq-client`, and not part of the stable API.

use std::io::{self, BufRead, BufReader, Cursor, Read};

/// `text` without the white space and byte order marks around it.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == BOM)
}

/// Same as [`trim`], also without enclosing quotes, which `cmd` and Docker's env files leave in a variable.
pub fn unquote(text: &str) -> &str {
    let text = trim(text);
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).map_or(text, trim)
}

/// Parses a byte size. As in `dd`, `k` and `KiB` are 1,024, and `kB` is 1,000. Returns `None` if the size is
/// not a whole number or is too large.
pub fn size(text: &str) -> Option<u64> {
    let text = trim(text).to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor = match unit {
        "" | "b" => 1,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        _ => return None,
    };
    number.trim().parse::<u64>().ok()?.checked_mul(factor)
}

/// `text` without the line breaks and byte order marks around it. Spaces are kept, since a password may
/// contain them.
pub fn trim_line(text: &str) -> &str {
    text.trim_matches(['\r', '\n', BOM])
}

/// Splits a list at line breaks, semicolons and commas, including the full-width forms on Chinese keyboards.
/// Skips empty entries.
pub fn entries(list: &str) -> impl Iterator<Item = &str> {
    unquote(list).split([';', ',', '；', '，', '\r', '\n']).map(trim).filter(|entry| !entry.is_empty())
}

/// Extracts `host:port` from `http://host:port/`, the form in which hosted services' consoles show a name
/// server. Returns any other text unchanged.
#[must_use]
pub fn without_http(address: &str) -> &str {
    match address.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest.strip_suffix('/').unwrap_or(rest),
        _ => address,
    }
}

/// Decodes a file's contents as [`reader`] does.
pub fn decode(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len());
    reader(bytes)?.read_to_end(&mut text)?;
    Ok(text)
}

/// Removes the byte order mark of `input`, and converts UTF-16 to UTF-8. Input without a mark is unchanged.
///
/// Blocks until the first bytes arrive. UTF-32 input fails immediately; invalid UTF-16 fails when it is read.
pub fn reader<'a>(mut input: impl BufRead + 'a) -> io::Result<Box<dyn BufRead + 'a>> {
    const MARKS: [&[u8]; 4] = [b"\xef\xbb\xbf", b"\xfe\xff", b"\xff\xfe\0\0", b"\0\0\xfe\xff"];
    // Read no more than necessary, so that a short line from a pipe is not held back until the next line
    // arrives.
    let mut head = Vec::new();
    while MARKS.iter().any(|mark| mark.len() > head.len() && mark.starts_with(&head)) {
        let Some(byte) = next_byte(&mut input)? else { break };
        head.push(byte);
    }
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match &head[..] {
        // A terminal reports its end only once.
        [] => return Ok(Box::new(io::empty())),
        [0xef, 0xbb, 0xbf] => return Ok(Box::new(input)),
        [0xff, 0xfe, 0, 0] | [0, 0, 0xfe, 0xff] => return Err(invalid("it is in UTF-32; save it as UTF-8")),
        [0xff, 0xfe, rest @ ..] => (rest.to_vec(), u16::from_le_bytes),
        [0xfe, 0xff] => (Vec::new(), u16::from_be_bytes),
        _ => return Ok(Box::new(Cursor::new(head).chain(input))),
    };
    Ok(Box::new(BufReader::new(Utf16 { input: Cursor::new(rest).chain(input), unit })))
}

/// Converts at most one line per read. The buffer of a read must have room for a character.
struct Utf16<R> {
    input: R,
    unit: fn([u8; 2]) -> u16,
}

impl<R: BufRead> Read for Utf16<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut length = 0;
        while buffer.len() - length >= 4 && !buffer[..length].ends_with(b"\n") {
            let Some(first) = self.next_unit()? else { break };
            let second = if (0xd800..0xdc00).contains(&first) { self.next_unit()? } else { None };
            let character = char::decode_utf16([first].into_iter().chain(second)).next().and_then(Result::ok);
            length += character.ok_or_else(|| invalid(NOT_UTF_16))?.encode_utf8(&mut buffer[length..]).len();
        }
        Ok(length)
    }
}

impl<R: BufRead> Utf16<R> {
    fn next_unit(&mut self) -> io::Result<Option<u16>> {
        let Some(first) = next_byte(&mut self.input)? else { return Ok(None) };
        let second = next_byte(&mut self.input)?.ok_or_else(|| invalid(NOT_UTF_16))?;
        Ok(Some((self.unit)([first, second])))
    }
}

fn next_byte(input: impl BufRead) -> io::Result<Option<u8>> {
    input.bytes().next().transpose()
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

const BOM: char = '\u{feff}';
const NOT_UTF_16: &str = "it has the byte order mark of UTF-16, but is not valid UTF-16";
