//! Cleans up text from files and environment variables: encodings, byte order marks and quotes. Shared with
//! `rocketmq-client`, and not part of the stable API.

use std::{
    borrow::Cow,
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use encoding_rs::UTF_8;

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

/// Reads a file of at most `max_mib` MiB.
pub fn read(path: &Path, max_mib: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if File::open(path)?.take((max_mib << 20) + 1).read_to_end(&mut bytes)? as u64 > max_mib << 20 {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {max_mib} MiB")));
    }
    Ok(bytes)
}

/// Same as [`read`], for a file that must be valid UTF-8, or UTF-16 with a byte order mark.
pub fn read_string(path: &Path, max_mib: u64) -> io::Result<String> {
    match UTF_8.decode(&read(path, max_mib)?) {
        (text, _, false) => Ok(text.into_owned()),
        (_, _, true) => Err(invalid("it is neither UTF-8 nor UTF-16")),
    }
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

/// Decodes UTF-8, or UTF-16 with a byte order mark. Invalid bytes become U+FFFD.
#[must_use]
pub fn decode_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

const BOM: char = '\u{feff}';
const MAX_SECRET_MIB: u64 = 1;
