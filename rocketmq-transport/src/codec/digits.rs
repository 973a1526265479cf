//! Decimal digits, eight at a time.

/// The length of `value` in decimal, with its sign.
#[inline]
pub(super) fn decimal_len(value: i64) -> usize {
    if let 0..=9 = value {
        return 1;
    }
    let digits = 1 + value.unsigned_abs().checked_ilog10().unwrap_or(0) as usize;
    digits + usize::from(value < 0)
}

/// The eight digits of a number below 10^8, one per byte, the first digit lowest.
///
/// Each step splits every number in the word: the quotient goes into its lower half, the remainder into its
/// upper half. A multiplication by 10,486 and a shift by 20 divide a number below 10,000 by 100. A
/// multiplication by 103 and a shift by 10 divide a number below 100 by 10. The masks clear the bits that the
/// shift brings down from the number above.
#[inline]
pub(super) fn number_to_digits(value: u64) -> u64 {
    let by_four = (value / 10_000) | ((value % 10_000) << 32);
    let hundreds = ((by_four * 10_486) >> 20) & 0x0000_007f_0000_007f;
    let by_two = hundreds | ((by_four - 100 * hundreds) << 16);
    let tens = ((by_two * 103) >> 10) & 0x000f_000f_000f_000f;
    tens | ((by_two - 10 * tens) << 8)
}

/// The number with these eight digits, one per byte, the first digit lowest.
///
/// Each step combines the neighbours in the whole word: digits to numbers below 100, then below 10^4, then
/// below 10^8.
#[inline(always)]
pub(super) fn digits_to_number(digits: u64) -> u64 {
    let by_two = (10 * digits + (digits >> 8)) & 0x00ff_00ff_00ff_00ff;
    let by_four = (100 * by_two + (by_two >> 16)) & 0x0000_ffff_0000_ffff;
    (10_000 * by_four + (by_four >> 32)) & 0xffff_ffff
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_lengths_match_the_standard_library() {
        let powers =
            (0..19).map(|power| 10_i64.pow(power)).flat_map(|power| [power - 1, power, -power, 1 - power]);
        for value in powers.chain([1_700_000_000_000, i64::MAX, i64::MIN, i64::MIN + 1]) {
            assert_eq!(decimal_len(value), value.to_string().len(), "{value}");
        }
    }
}
