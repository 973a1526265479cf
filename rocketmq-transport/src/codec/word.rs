//! Eight-byte words, for processing eight characters at once in an ordinary register (SWAR).

/// Up to eight bytes of a text, the first byte lowest.
#[derive(Clone, Copy)]
pub(super) struct Word {
    pub(super) bits: u64,
    /// The number of bytes. The rest of the word is filled with spaces.
    pub(super) len: usize,
}

impl Word {
    /// The first eight bytes of `text`, or all of a shorter one.
    #[inline(always)]
    pub(super) fn first_of(text: &[u8]) -> Self {
        match text.first_chunk() {
            Some(bytes) => Self::full(*bytes),
            None => Self::short(text),
        }
    }

    /// A word of eight bytes.
    #[inline(always)]
    pub(super) fn full(bytes: [u8; LEN]) -> Self {
        Self { bits: u64::from_le_bytes(bytes), len: LEN }
    }

    /// The last `len` bytes of `text`, which has at least eight. `len` is less than eight.
    #[inline(always)]
    pub(super) fn tail_of(text: &[u8], len: usize) -> Self {
        let last = text.last_chunk().copied().map_or(0, u64::from_le_bytes);
        // Shifts the bytes before the tail out. There are two shifts, because one by 64 bits would overflow.
        let bits = last >> 8 >> (8 * (7 - len));
        Self { bits: bits | SPACES << (8 * len), len }
    }

    /// All bytes of a text that has less than eight.
    #[inline(always)]
    pub(super) fn short(text: &[u8]) -> Self {
        let len = text.len();
        let bits = match (text.first_chunk::<4>(), text.last_chunk::<4>()) {
            // The two halves may overlap.
            (Some(&first), Some(&last)) => {
                u64::from(u32::from_le_bytes(first)) | u64::from(u32::from_le_bytes(last)) << (8 * (len & 3))
            }
            _ => match *text {
                [first] => u64::from(first),
                [first, second] => u64::from(u16::from_le_bytes([first, second])),
                [first, second, third] => u64::from(u32::from_le_bytes([first, second, third, 0])),
                _ => 0,
            },
        };
        Self { bits: bits | SPACES << (8 * (len & 7)), len }
    }
}

/// The length of a word in bytes.
pub(super) const LEN: usize = 8;
/// A byte times this constant is a word with the byte in all eight places.
pub(super) const ONES: u64 = 0x0101_0101_0101_0101;
/// The highest bit of each byte.
pub(super) const HIGHEST: u64 = ONES << 7;
const SPACES: u64 = ONES * b' ' as u64;

/// Whether all bytes are ASCII, as in most headers. This is cheaper than a UTF-8 check.
pub(super) fn is_ascii(bytes: &[u8]) -> bool {
    bytes.iter().fold(0, |all, byte| all | byte).is_ascii()
}
