//! The start of the month, from which message ids count their time.

/// The start of the month (UTC) that contains `time_ms`. Both are milliseconds since the Unix epoch.
pub(super) const fn start_of_month(time_ms: u64) -> u64 {
    let days = time_ms / MILLIS_A_DAY;
    (days - day_of_month(days)) * MILLIS_A_DAY
}

/// The day of the month, from 0, of the `days`-th day since the Unix epoch (proleptic Gregorian calendar).
const fn day_of_month(days: u64) -> u64 {
    // If years begin on 1 March, a leap day is the last day of its year, and the lengths of months follow a
    // linear formula.
    let day_of_era = (days + DAYS_TO_EPOCH) % DAYS_AN_ERA;
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153;
    day_of_year - (153 * month + 2) / 5
}

/// The milliseconds of a day.
pub(super) const MILLIS_A_DAY: u64 = 86_400_000;
/// Days from 1 March of year 0 to the Unix epoch.
const DAYS_TO_EPOCH: u64 = 719_468;
/// Days in 400 years.
const DAYS_AN_ERA: u64 = 146_097;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_of_the_month_follow_the_calendar() {
        let mut day = 0;
        for year in 1970u64..2500 {
            let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            for length in [31, if leap { 29 } else { 28 }, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31] {
                for expected in 0..length {
                    assert_eq!(day_of_month(day), expected, "day {day} in {year}");
                    day += 1;
                }
            }
        }
    }

    #[test]
    fn a_month_starts_at_midnight_of_its_first_day() {
        let march = 1_772_323_200_000;
        assert_eq!(start_of_month(march), march);
        assert_eq!(start_of_month(march - 1), march - 28 * MILLIS_A_DAY);
        assert_eq!(start_of_month(march + 31 * MILLIS_A_DAY - 1), march);
    }
}
