//! Cleans up text from files and environment variables: encodings, byte order marks and quotes. Shared with
//! `rocketmq-client`, and not part of the stable API.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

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

/// Reads and [decodes](decode) a file of at most `max_mib` MiB.
pub fn read(path: &Path, max_mib: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take((max_mib << 20) + 1).read_to_end(&mut bytes)? as u64 > max_mib << 20 {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {max_mib} MiB")));
    }
    decode(&bytes)
}

/// Same as [`read`], for a file that must be valid text throughout.
pub fn read_string(path: &Path, max_mib: u64) -> io::Result<String> {
    String::from_utf8(read(path, max_mib)?).map_err(|_| invalid("it is neither UTF-8 nor UTF-16"))
}

/// Reads a secret without the white space around it: `echo key > file` in `cmd` writes a blank after it.
pub fn read_secret(path: &Path) -> io::Result<String> {
    let text = read_string(path, MAX_SECRET_MIB)?;
    let secret = trim(&text);
    if secret.contains(['\r', '\n', '\0']) {
        return Err(invalid("it must hold only the secret key, as one line of text"));
    }
    Ok(secret.to_owned())
}

/// Removes a byte order mark, and converts UTF-16 to UTF-8. Bytes without a mark are unchanged.
pub fn decode(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => return Ok(rest.to_vec()),
    };
    let (units, odd) = rest.as_chunks();
    match String::from_utf16(&Vec::from_iter(units.iter().copied().map(unit))) {
        Ok(text) if odd.is_empty() => Ok(text.into_bytes()),
        _ => Err(invalid("it has the byte order mark of UTF-16, but is not valid UTF-16")),
    }
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

const BOM: char = '\u{feff}';
const MAX_SECRET_MIB: u64 = 1;
