//! Escapes text for JSON strings.

use crate::codec::{
    slice_writer::{SLACK, SliceWriter},
    word::{self, HIGHEST, ONES, Word},
};

/// Writes `text`, and escapes what the JSON library of the brokers escapes: quotes, backslashes, control
/// characters and U+007F.
#[inline(always)]
pub(super) fn write_escaped(out: &mut SliceWriter<'_>, text: &str) {
    let text = text.as_bytes();
    if text.len() < word::LEN { write_short(out, text) } else { write_long(out, text) }
}

#[inline(never)]
fn write_short(out: &mut SliceWriter<'_>, text: &[u8]) {
    write_word(out, Word::short(text));
}

fn write_long(out: &mut SliceWriter<'_>, text: &[u8]) {
    // A local writer stays in registers.
    let mut writer = out.take();
    let (words, rest) = text.as_chunks();
    for word in words {
        write_word(&mut writer, Word::full(*word));
    }
    if !rest.is_empty() {
        write_word(&mut writer, Word::tail_of(text, rest.len()));
    }
    *out = writer;
}

#[inline(always)]
fn write_word(out: &mut SliceWriter<'_>, word: Word) {
    match escape_mask(word.bits) {
        0 => out.put_first(word.bits.to_le_bytes(), word.len),
        special => write_with_escapes(out, word, special),
    }
}

/// Writes a word that has bytes to escape. `special` is their mask.
#[inline]
fn write_with_escapes(out: &mut SliceWriter<'_>, word: Word, mut special: u64) {
    let Word { mut bits, mut len } = word;
    while special != 0 {
        let plain = special.trailing_zeros() as usize / 8;
        out.put_first(bits.to_le_bytes(), plain);
        bits >>= 8 * plain;
        let escape = ESCAPES[bits as usize % ESCAPES.len()];
        out.put_first(escape.to_le_bytes(), (escape >> 56) as usize % word::LEN);
        // Two shifts, because one by 64 bits would overflow.
        bits >>= 8;
        special = special >> (8 * plain) >> 8;
        len -= plain + 1;
    }
    out.put_first(bits.to_le_bytes(), len % word::LEN);
}

/// Appends `text` as [`write_escaped`] writes it.
pub(super) fn append_escaped(out: &mut Vec<u8>, text: &str) {
    let start = out.len();
    let mut end = start + text.len() + SLACK;
    add_escape_growth(&mut end, text);
    out.resize(end, 0);
    let mut writer = SliceWriter::new(&mut out[start..]);
    write_escaped(&mut writer, text);
    let left = writer.remaining();
    out.truncate(out.len() - left);
}

/// Adds to `bound` the maximum number of bytes by which [`write_escaped`] lengthens `text`.
#[inline(always)]
pub(in crate::codec) fn add_escape_growth(bound: &mut usize, text: &str) {
    let text = text.as_bytes();
    if text.len() >= word::LEN {
        add_long(bound, text);
    } else if single_letter(text).is_none() {
        add_short(bound, text);
    }
}

#[inline(never)]
fn add_short(bound: &mut usize, text: &[u8]) {
    add_word(bound, Word::short(text));
}

#[inline(never)]
fn add_long(bound: &mut usize, text: &[u8]) {
    let (words, rest) = text.as_chunks();
    for word in words {
        add_word(bound, Word::full(*word));
    }
    if !rest.is_empty() {
        add_word(bound, Word::tail_of(text, rest.len()));
    }
}

#[inline(always)]
fn add_word(bound: &mut usize, word: Word) {
    let special = escape_mask(word.bits) >> 7;
    if special != 0 {
        // The highest byte of the product is the sum of all bytes.
        *bound += MAX_ESCAPE_GROWTH * (special.wrapping_mul(ONES) >> 56) as usize;
    }
}

/// The letter, if `text` is a single one, as most names of fields are.
#[inline(always)]
pub(super) fn single_letter(text: &[u8]) -> Option<u8> {
    match *text {
        [letter] if letter.is_ascii_alphabetic() => Some(letter),
        _ => None,
    }
}

/// The highest bit of each byte that is escaped: control characters, quotes, backslashes and U+007F.
///
/// No byte carries into the next one, so each bit is exact.
#[inline(always)]
fn escape_mask(word: u64) -> u64 {
    let low = word & !HIGHEST;
    // The XOR with 0x02 swaps quote and space, so that each byte below 0x21 is escaped.
    let no_control_or_quote = (low ^ (ONES * 0x02)) + ONES * (0x80 - 0x21);
    let no_backslash = (low ^ (ONES * 0x5c)) + ONES * 0x7f;
    let delete = low + ONES;
    (!(no_control_or_quote & no_backslash) | delete) & !word & HIGHEST
}

/// The escapes of the ASCII characters. The highest byte is the length.
static ESCAPES: [u64; 128] = {
    let mut escapes = [0; 128];
    let mut byte = 0;
    while byte < 128 {
        let high = HEX[byte >> 4];
        let low = HEX[byte & 15];
        let escape = match byte as u8 {
            letter @ (b'"' | b'\\') => [b'\\', letter, 0, 0, 0, 0, 0, 2],
            b'\n' => *b"\\n\0\0\0\0\0\x02",
            b'\r' => *b"\\r\0\0\0\0\0\x02",
            b'\t' => *b"\\t\0\0\0\0\0\x02",
            _ => [b'\\', b'u', b'0', b'0', high, low, 0, 6],
        };
        escapes[byte] = u64::from_le_bytes(escape);
        byte += 1;
    }
    escapes
};
const HEX: &[u8; 16] = b"0123456789ABCDEF";
/// An escape has at most six bytes in place of one.
pub(super) const MAX_ESCAPE_GROWTH: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_are_escaped_and_measured_at_any_offset() {
        for character in ('\0'..='\u{100}').chain(['\u{2028}', '🚀']) {
            let escaped = match character {
                '"' | '\\' => format!("\\{character}"),
                '\n' => "\\n".to_owned(),
                '\r' => "\\r".to_owned(),
                '\t' => "\\t".to_owned(),
                '\0'..' ' | '\u{7f}' => format!("\\u{:04X}", u32::from(character)),
                plain => plain.to_string(),
            };
            for len in 0..20 {
                let plain = "!#[]~é ".chars().cycle().take(len).collect::<String>();
                let text = format!("{plain}{character}{character}{plain}{character}");
                let mut out = b"before".to_vec();
                append_escaped(&mut out, &text);
                assert_eq!(out, format!("before{plain}{escaped}{escaped}{plain}{escaped}").into_bytes());
                let added = if escaped.len() > character.len_utf8() { 3 * MAX_ESCAPE_GROWTH } else { 0 };
                let mut bound = 1;
                add_escape_growth(&mut bound, &text);
                assert_eq!(bound, 1 + added, "{text:?}");
            }
        }
    }
}
