//! Parsers for numbers with units.

use std::time::Duration;

use rocketmq_transport::text::{self, trim};

/// A duration above 0. A bare number is in milliseconds.
pub(crate) fn millis(text: &str) -> Result<Duration, &'static str> {
    let parsed = trim(text).parse().ok().map(Duration::from_millis).or_else(|| duration(text));
    above_zero(parsed.ok_or("expected whole milliseconds, or a duration such as 250ms, 3s or 1m30s")?)
}

/// A duration above 0. A bare number is in seconds.
pub(crate) fn seconds(text: &str) -> Result<Duration, &'static str> {
    above_zero(seconds_or_zero(text)?)
}

/// A duration. A bare number is in seconds.
pub(crate) fn seconds_or_zero(text: &str) -> Result<Duration, &'static str> {
    let parsed = trim(text).parse().ok().map(Duration::from_secs).or_else(|| duration(text));
    parsed.ok_or("expected whole seconds, or a duration such as 500ms, 90s or 2h")
}

/// A duration with units.
pub(super) fn duration(text: &str) -> Option<Duration> {
    // Reject `M`: it means months in some programs and minutes in others.
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return None;
    }
    let parsed = humantime::parse_duration(&trim(text).to_ascii_lowercase()).ok();
    parsed.filter(|parsed| u64::try_from(parsed.as_millis()).is_ok())
}

fn above_zero(duration: Duration) -> Result<Duration, &'static str> {
    if duration.is_zero() { Err("it must be more than 0") } else { Ok(duration) }
}

/// A number of bytes, as in configuration files.
pub(crate) fn bytes(text: &str) -> Result<usize, &'static str> {
    let size = text::size(text).and_then(|size| size.try_into().ok());
    size.ok_or("expected a whole number of bytes, or of k, M, G (as KiB, MiB, GiB), kB, MB or GB")
}

/// The time between two events at a rate such as `100/s` or `5/m`. A bare number is per second.
pub(crate) fn period(text: &str) -> Result<Duration, &'static str> {
    let (count, unit) = trim(text).split_once('/').unwrap_or((trim(text), "s"));
    let time = duration(unit).or_else(|| duration(&format!("1{unit}")));
    let parsed = count.trim().parse::<f64>().ok().zip(time);
    parsed
        .and_then(|(count, time)| Duration::try_from_secs_f64(time.as_secs_f64() / count).ok())
        .filter(|period| !period.is_zero() && *period <= Duration::from_hours(24))
        .ok_or("expected a rate such as 100, 100/s or 5/m, from one per day to a billion per second")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_keeps_its_unit() {
        assert_eq!((millis("3"), seconds("3")), (Ok(Duration::from_millis(3)), Ok(Duration::from_secs(3))));
        for text in ["90s", "1m30s", "1.5m", " 90 S\r", "90000ms"] {
            assert_eq!([millis(text), seconds(text)], [Ok(Duration::from_secs(90)); 2], "{text}");
        }
        for text in ["", "0", "0s", "-1", "1.5", "3M", "3,000", "s", "18446744073709551615s"] {
            assert!(millis(text).is_err() && seconds(text).is_err(), "{text}");
        }
        assert_eq!(seconds_or_zero("0"), Ok(Duration::ZERO));
    }

    #[test]
    fn sizes_and_rates_have_units() {
        assert_eq!(["7", "4k", "4 KiB", "4kB", "2M"].map(bytes), [7, 4096, 4096, 4000, 2 << 20].map(Ok));
        for text in ["", "k", "-1", "1.5k", "4ä", "99999999999999G"] {
            assert!(bytes(text).is_err(), "{text}");
        }
        for text in ["0.5", "0.5/s", "30/m", "30 / min", "5/10s"] {
            assert_eq!(period(text), Ok(Duration::from_secs(2)), "{text}");
        }
        for text in ["", "0", "-1", "inf", "NaN", "1/", "1/0s", "1/2d"] {
            assert!(period(text).is_err(), "{text}");
        }
    }
}
