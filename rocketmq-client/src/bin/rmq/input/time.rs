//! Points in time, as people, `date` and Java's tools write them.

use std::{
    env,
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jiff::{
    Timestamp, ZonedDateTime,
    civil::{Date, DateTime},
    tz::{self, TimeZone},
};
use rocketmq_client::QueuePosition;
use rocketmq_transport::text::unquote;

use super::values::duration;

/// A point in each queue. Every argument of this type accepts `-1h`, and has its instant echoed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OffsetPoint {
    Earliest,
    Latest,
    /// The first message stored at this time or later.
    Time(SystemTime),
}

impl From<OffsetPoint> for QueuePosition {
    fn from(point: OffsetPoint) -> Self {
        match point {
            OffsetPoint::Earliest => Self::Earliest,
            OffsetPoint::Latest => Self::Latest,
            OffsetPoint::Time(time) => Self::Time(time),
        }
    }
}

impl FromStr for OffsetPoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let text = unquote(text);
        let time = match &*text.to_ascii_lowercase() {
            "earliest" => return Ok(Self::Earliest),
            "latest" => return Ok(Self::Latest),
            "now" => SystemTime::now(),
            _ => time(text)?,
        };
        if time < UNIX_EPOCH { Err(TOO_EARLY) } else { Ok(Self::Time(time)) }
    }
}

/// Shows how `text` was interpreted, in UTC and local time. Returns `None` if `text` is unambiguous.
pub(crate) fn echo(text: &str, time: SystemTime) -> Option<String> {
    let is_millis = text == "0" || (text.len() == 13 && is_digits(text));
    if is_millis || humantime::parse_rfc3339(text).is_ok() {
        return None;
    }
    let Ok(instant) = Timestamp::try_from(time) else { return Some("after the year 9999".to_owned()) };
    let local = instant.to_zoned_datetime(TimeZone::system());
    Some(format!("{instant:.3} ({} local time)", local.strftime("%F %T %:z")))
}

fn time(text: &str) -> Result<SystemTime, &'static str> {
    if let Some(ago) = text.strip_prefix('-').or_else(|| text.strip_suffix(" ago")) {
        return SystemTime::now().checked_sub(duration(ago).ok_or(EXPECTED)?).ok_or(TOO_EARLY);
    }
    if is_digits(text) {
        return number(text);
    }
    if text.contains('[') {
        let time = text.parse::<ZonedDateTime>();
        let time = time.map_err(|_| if tz::db().is_definitively_empty() { NO_DATABASE } else { EXPECTED })?;
        return system_time(time.timestamp());
    }
    // The timestamps of jiff end a day before 9999-12-31T23:59:59Z.
    if let Ok(time) = humantime::parse_rfc3339(text) {
        return Ok(time);
    }
    let text = iso_form(text);
    text.parse().map_or_else(|_| local(&text), system_time)
}

/// Tells the forms apart by their length. As milliseconds, the others would be before 1977 or after 2500.
fn number(digits: &str) -> Result<SystemTime, &'static str> {
    let number = digits.parse().map_err(|_| EXPECTED)?;
    let has_year = digits.starts_with("19") || digits.starts_with("20");
    let since_1970 = match digits.len() {
        8 | 12 | 14 if has_year => return local(digits),
        17 if has_year => return local(&format!("{}.{}", &digits[..14], &digits[14..])),
        10 => Duration::from_secs(number),
        16 => Duration::from_micros(number),
        19 => Duration::from_nanos(number),
        _ => Duration::from_millis(number),
    };
    UNIX_EPOCH.checked_add(since_1970).ok_or(EXPECTED)
}

/// `text` with the separators of ISO 8601.
fn iso_form(text: &str) -> String {
    let text = text.to_ascii_uppercase().replace('/', "-").replace(',', ".");
    let Some((date, time)) = text.split_once(['T', ' ', '#']) else { return text };
    let time = time.trim().replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    match time.split(':').collect::<Vec<_>>()[..] {
        // The form of mqadmin.
        [hour, minute, second, ms] if ms.len() == 3 => format!("{date}T{hour}:{minute}:{second}.{ms}"),
        _ => format!("{date}T{time}"),
    }
}

/// The zone of times that are written without one.
pub(crate) fn local_zone() -> Result<TimeZone, &'static str> {
    match TimeZone::try_system() {
        Ok(zone) => Ok(zone),
        // Many containers have no zone, or no database in which to find even UTC.
        Err(_) if env::var_os("TZ").is_none_or(|name| name == "UTC" || name == "Etc/UTC") => {
            Ok(TimeZone::UTC)
        }
        Err(_) if tz::db().is_definitively_empty() => Err(
            "the TZ variable is not a known time zone, because the time zone database (tzdata) is missing",
        ),
        Err(_) => Err("the TZ variable is not a known time zone"),
    }
}

fn local(text: &str) -> Result<SystemTime, &'static str> {
    if let Some(date) = ["%Y-%m-%d", "%Y%m%d"].iter().find_map(|form| Date::strptime(form, text).ok()) {
        return system_time(date.to_zoned_datetime(local_zone()?).map_err(|_| EXPECTED)?.timestamp());
    }
    let forms = ["%Y-%m-%dT%H:%M", "%Y-%m-%dT%H:%M:%S%.f", "%Y%m%d%H%M", "%Y%m%d%H%M%S%.f"];
    let time = forms.iter().find_map(|form| DateTime::strptime(form, text).ok()).ok_or(EXPECTED)?;
    let instant = local_zone()?.to_ambiguous_timestamp(time);
    if instant.is_ambiguous() {
        return Err(
            "the local clock skips or repeats this time; add an offset, as in 2026-10-25T02:30+02:00",
        );
    }
    system_time(instant.unambiguous().map_err(|_| EXPECTED)?)
}

/// The clock of Windows cannot represent times before 1601.
fn system_time(instant: Timestamp) -> Result<SystemTime, &'static str> {
    instant.try_into().map_err(|_| TOO_EARLY)
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

const EXPECTED: &str = "expected earliest, latest, a valid time such as 2026-05-01T12:00:00+08:00, \
    \"2026-05-01 12:00\", 20260501120000 or -1h, or seconds or milliseconds since 1970";
const NO_DATABASE: &str = "the time zone database (tzdata) is missing; \
    write an offset without a name, as in 2026-05-01T12:00:00+08:00";
const TOO_EARLY: &str = "it is before 1970; a date begins with the four digits of its year";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_is_the_same_in_each_form() {
        let time = OffsetPoint::Time(UNIX_EPOCH + Duration::from_millis(1_777_636_800_250));
        for text in [
            "2026-05-01T12:00:00.25Z",
            "2026-05-01T12:00:00.250+00:00",
            "2026-05-01T20:00:00.250+08:00",
            "2026-05-01 07:00:00,250 -0500",
            "2026-05-01 12:00:00.250 UTC",
            " 1777636800250\r",
            "1777636800250000",
            "1777636800250000000",
        ] {
            assert_eq!(text.parse(), Ok(time), "{text}");
        }
        assert_eq!("0".parse(), Ok(OffsetPoint::Time(UNIX_EPOCH)));
        assert_eq!("EARLIEST".parse(), Ok(OffsetPoint::Earliest));
    }

    #[test]
    fn a_relative_time_is_before_now() {
        for (text, hours) in [("-1h", 1), ("2 days ago", 48), ("now", 0)] {
            let before = SystemTime::now();
            let Ok(OffsetPoint::Time(time)) = text.parse() else { panic!("{text}") };
            assert!(
                (before..=SystemTime::now()).contains(&(time + Duration::from_secs(hours * 3_600))),
                "{text}"
            );
        }
    }

    #[test]
    fn an_invalid_or_ambiguous_time_is_refused() {
        let dates =
            ["2026-13-01T12:00:00Z", "20260230100000", "01/02/2026", "01/02/03", "2026-05", "2026 5 1 1"];
        let others = ["", "-1", "1h", "-99y", "ä", "2026-05-01 10:00 PM", "2026-05-01 10:00:00 CST"];
        for text in dates.into_iter().chain(others) {
            assert!(text.parse::<OffsetPoint>().is_err(), "{text}");
        }
    }
}
