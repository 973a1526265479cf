//! Parses the text form of faults.

use std::{borrow::Cow, str::FromStr, time::Duration};

use super::{
    definition::{
        ConnectionFault, Cut, Direction, Fault, FaultKind, FieldSelector, RequestFault, WrongOpaque,
    },
    error::FaultError,
};
use crate::{codec::command::Code, error::excerpt::Excerpt};

/// Parses the [text form](super#).
impl FromStr for Fault {
    type Err = FaultError;

    fn from_str(text: &str) -> Result<Self, FaultError> {
        Self::parse(text, &[])
    }
}

impl Fault {
    /// Parses the [text form](super#), with `fields` as additional selectors: `NAME=N` selects the requests
    /// whose field equals `N`. A fault can use at most one of them.
    ///
    /// # Errors
    ///
    /// Fails if the text does not describe a valid fault.
    pub fn parse(text: &str, fields: &[FieldSelector]) -> Result<Self, FaultError> {
        let mut selectors = Selectors::default();
        let mut rest = text;
        loop {
            let (word, after) = match rest.split_once(',') {
                Some((word, after)) => (word, Some(after)),
                None => (rest, None),
            };
            if !selectors.take(word, fields)? {
                return selectors.apply(kind(word, rest)?);
            }
            rest = after.ok_or(FaultError::Missing)?;
        }
    }
}

/// The parts before the fault, which select requests or connections.
#[derive(Default)]
struct Selectors {
    code: Option<i32>,
    field: Option<(FieldSelector, u64)>,
    skip: Option<u64>,
    times: Option<u64>,
}

impl Selectors {
    /// Parses `word`. Returns false if it is not a selector.
    fn take(&mut self, word: &str, fields: &[FieldSelector]) -> Result<bool, FaultError> {
        fn once<T: FromStr>(
            selector: &mut Option<T>,
            name: &'static str,
            value: &str,
            expected: &'static str,
        ) -> Result<bool, FaultError> {
            match selector.replace(parse(name, value, expected)?) {
                None => Ok(true),
                Some(_) => Err(FaultError::Twice(name)),
            }
        }
        let Some((name, value)) = word.split_once('=') else { return Ok(false) };
        match (name, fields.iter().find(|field| field.name == name)) {
            ("code", _) => once(&mut self.code, "code", value, "a numeric request code"),
            ("skip", _) => once(&mut self.skip, "skip", value, NUMBER),
            ("times", _) => once(&mut self.times, "times", value, NUMBER),
            (_, Some(field)) => {
                let number = parse(field.name, value, NUMBER)?;
                match self.field.replace((*field, number)) {
                    None => Ok(true),
                    Some(_) => Err(FaultError::Twice(field.name)),
                }
            }
            (_, None) => Ok(false),
        }
    }

    fn apply(self, kind: FaultKind) -> Result<Fault, FaultError> {
        let needless = |selector, fault| Err(FaultError::Needless { selector, fault });
        let kind = match kind {
            FaultKind::Request(_, fault) => FaultKind::Request(self.code.map(Code), fault),
            FaultKind::Connection(_) if self.code.is_some() || self.field.is_some() => {
                let selector = self.field.map_or("code", |(field, _)| field.name);
                return needless(selector, "a connection fault");
            }
            FaultKind::Connection(ConnectionFault::Refuse) if self.skip.is_some() => {
                return needless("skip", "connect=refuse");
            }
            FaultKind::Connection(ConnectionFault::Refuse) if self.times.is_some() => {
                return needless("times", "connect=refuse");
            }
            FaultKind::Connection(fault) => FaultKind::Connection(fault),
        };
        let skip = self.skip.unwrap_or(0);
        let times = self.times.unwrap_or(u64::MAX);
        Ok(Fault { kind, field: self.field, skip, times })
    }
}

/// The fault after the selectors: `word`, which `rest` starts with. A remark extends to the end of `rest`.
fn kind(word: &str, rest: &str) -> Result<FaultKind, FaultError> {
    if let Some(answer) = rest.strip_prefix("answer=") {
        return Ok(FaultKind::Request(None, self::answer(answer)?));
    }
    let (name, value) = match word.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (word, None),
    };
    let kind = match (request(name, value)?, name) {
        (Some(fault), _) => FaultKind::Request(None, fault),
        (None, "") => return Err(FaultError::Missing),
        (None, name) => FaultKind::Connection(connection(name, value)?),
    };
    match &rest[word.len()..] {
        "" => Ok(kind),
        trailing => Err(FaultError::Trailing(excerpt(&trailing[1..]))),
    }
}

fn request(name: &str, value: Option<&str>) -> Result<Option<RequestFault>, FaultError> {
    let plain = |name, fault| match value {
        None => Ok(fault),
        Some(value) => Err(FaultError::NeedlessValue { name, value: excerpt(value) }),
    };
    Ok(Some(match name {
        "delay" => RequestFault::Delay(millis("delay", value)?),
        "never" => plain("never", RequestFault::Never)?,
        "ignore" => plain("ignore", RequestFault::Ignore)?,
        "twice" => plain("twice", RequestFault::Twice)?,
        "opaque" => RequestFault::Opaque(match value {
            Some("unknown") => WrongOpaque::Unknown,
            Some("foreign") => WrongOpaque::Foreign,
            value => return Err(invalid("opaque", value, "unknown or foreign")),
        }),
        "answer" => return Err(invalid("answer", None, ANSWER)),
        "garbage" => {
            let bytes = value.map_or(Ok(GARBAGE_BYTES), |value| parse("garbage", value, GARBAGE));
            let bytes = bytes?;
            if !(1..=MAX_GARBAGE_BYTES).contains(&bytes) {
                return Err(invalid("garbage", value, GARBAGE));
            }
            RequestFault::Garbage { bytes }
        }
        _ => return Ok(None),
    }))
}

fn connection(name: &str, value: Option<&str>) -> Result<ConnectionFault, FaultError> {
    match (name, value) {
        ("connect", Some("refuse")) => Ok(ConnectionFault::Refuse),
        ("connect", value) => match value.and_then(|value| value.strip_prefix("slow:")) {
            Some(delay) => Ok(ConnectionFault::Slow(millis("connect=slow", Some(delay))?)),
            None => Err(invalid("connect", value, "refuse or slow:MS")),
        },
        ("stop-reading", None) => Ok(ConnectionFault::StopReading { after: 0 }),
        ("stop-reading", Some(value)) => {
            Ok(ConnectionFault::StopReading { after: parse("stop-reading", value, BYTES)? })
        }
        ("cut", Some(value)) => cut(value),
        ("cut", None) => Err(invalid("cut", None, CUT)),
        (name, _) => Err(FaultError::Unknown(excerpt(name))),
    }
}

fn cut(value: &str) -> Result<ConnectionFault, FaultError> {
    let mut parts = value.split(':');
    let (Some(direction), Some(after), Some(how), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err(invalid("cut", Some(value), CUT));
    };
    let direction = match direction {
        "in" => Direction::In,
        "out" => Direction::Out,
        other => return Err(invalid("the cut direction", Some(other), "in or out")),
    };
    let how = match how {
        "fin" => Cut::Fin,
        "rst" => Cut::Rst,
        "half" => Cut::Half,
        other => return Err(invalid("the cut mode", Some(other), "fin, rst or half")),
    };
    Ok(ConnectionFault::Cut { direction, after: parse("the cut position", after, BYTES)?, how })
}

fn answer(value: &str) -> Result<RequestFault, FaultError> {
    let (code, remark) = value.split_once(':').unwrap_or((value, ""));
    let code = Code(parse("answer", code, ANSWER)?);
    Ok(RequestFault::Answer { code, remark: Cow::Owned(remark.to_owned()) })
}

fn millis(name: &'static str, value: Option<&str>) -> Result<Duration, FaultError> {
    let value = value.ok_or(FaultError::NoValue { name, expected: MILLIS })?;
    parse(name, value, MILLIS).map(Duration::from_millis)
}

fn parse<T: FromStr>(name: &'static str, value: &str, expected: &'static str) -> Result<T, FaultError> {
    value.parse().map_err(|_| invalid(name, Some(value), expected))
}

fn invalid(name: &'static str, value: Option<&str>, expected: &'static str) -> FaultError {
    match value {
        Some(value) => FaultError::Value { name, value: excerpt(value), expected },
        None => FaultError::NoValue { name, expected },
    }
}

/// Shortens `text` for use in an error.
fn excerpt(text: &str) -> String {
    Excerpt::value(text).into_cow().into_owned()
}

const NUMBER: &str = "a number from 0";
const MILLIS: &str = "a number of milliseconds";
const BYTES: &str = "a number of bytes";
const ANSWER: &str = "CODE or CODE:REMARK with a numeric response code";
const CUT: &str = "in:BYTES:HOW or out:BYTES:HOW";
const GARBAGE: &str = "a number of bytes from 1 to 1048576";
/// Enough for the length of a frame and of its header, and more.
const GARBAGE_BYTES: usize = 64;
const MAX_GARBAGE_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests;
