//! Finds the failure in a line, inside the colours, prefixes and JSON that log collectors put around it.

use std::borrow::Cow;

use jiff::Timestamp;
use serde_json::{Deserializer, Map, Value};

use super::{
    error_text,
    failure::{Failure, TIMES},
    fields::Fields,
    request_line, time,
    warning::Warning,
};

/// What a line of a log is.
#[derive(Debug)]
pub(super) enum Line {
    /// With the warning of the client whose error it is, if there is one.
    Failure(Box<Failure>, Option<Box<Warning>>),
    /// It looks like a failure but cannot be parsed, or it is too long.
    Unreadable,
    /// A warning of the client that names no failed request.
    Warning(Box<Warning>),
    Other,
}

pub(super) fn parse(line: &str) -> Line {
    parse_nested(line, 0)
}

fn parse_nested(line: &str, depth: usize) -> Line {
    // journald exports a line with colours as an array of bytes.
    if !(line.contains("rocketmq") || error_text::is_possible(line) || line.contains("\"MESSAGE\"")) {
        return Line::Other;
    }
    let line = without_colours(line);
    // A line that was copied from a web page has no-break spaces.
    let line = if line.contains('\u{a0}') { line.replace('\u{a0}', " ").into() } else { line };
    let line = line.trim_matches(|c: char| c.is_whitespace() || c.is_control() || c == '\u{feff}');
    let cell = without_doubled_quotes(line);
    let line = cell.as_deref().unwrap_or(line);
    if let Some((prefix, json)) = line.find('{').map(|at| line.split_at(at))
        && !(error_text::is_possible(prefix) || prefix.contains(REQUEST_TARGET))
        && let Some(object) = object(json, cell.is_some())
    {
        return of_json(&object, depth).at(|| time::find(prefix));
    }
    of_text(line)
}

/// The text of a row of CSV, whose cells have each quote twice. `None` if `line` is none.
fn without_doubled_quotes(line: &str) -> Option<String> {
    let opens = |start: &str| {
        line.match_indices(start)
            .any(|(at, _)| line[at + start.len()..].starts_with(|c: char| c.is_alphanumeric() || c == '@'))
    };
    ["=\"\"", "{\"\"", " \"\""].into_iter().any(opens).then(|| line.replace("\"\"", "\""))
}

/// The object that `json` is. In a row of CSV, further cells may follow it.
fn object(json: &str, is_row: bool) -> Option<Map<String, Value>> {
    let mut objects = Deserializer::from_str(json).into_iter();
    let object = objects.next()?.ok()?;
    let rest = json[objects.byte_offset()..].trim_start();
    (rest.is_empty() || is_row && rest.starts_with('"')).then_some(object)
}

fn of_text(line: &str) -> Line {
    let level = line
        .split([' ', '[', ']', ',', '"'])
        .find(|word| ["TRACE", "DEBUG", "INFO", "WARN", "ERROR"].contains(word));
    let is_ours =
        ["rocketmq::", "rocketmq_client", "rocketmq_transport"].iter().any(|name| line.contains(name));
    if is_detail(level) && (is_ours || line.contains(" code_id")) {
        return Line::Other;
    }
    if let Some(failure) = refused_notice(line) {
        return Line::from(failure);
    }
    // The fields follow the message, which may quote a peer. Quotes inside fields are escaped.
    let starts = [(" code_id=\"RMQ-", '='), (", code_id: \"RMQ-", ':')];
    let start = starts.into_iter().filter(|(start, _)| line.contains(start));
    let start = start.filter_map(|(start, separator)| Some((line.rfind(start)?, separator))).max();
    if let Some((at, separator)) = start.or_else(|| Some((line.rfind(" code_id=RMQ-")?, '=')))
        && let (head, fields) = line.split_at(at)
        // Fields inside an error text are the remark of a peer.
        && (head.contains(REQUEST_TARGET) || !line.contains(" ended in "))
        && let Some(failure) = Fields::of_text(fields, separator).and_then(|fields| request_line::parse(&fields, head))
    {
        let prefix = head.split_once(" failed").map_or(head, |(prefix, _)| prefix);
        return Line::from(Failure { time: time::find(prefix), ..failure });
    }
    if (line.contains("rocketmq::request:") && !line.contains(OFFSETS_FAILED))
        || line.contains("\"code_id\":")
    {
        return Line::Unreadable;
    }
    let warning = (is_ours && is_warning(level)).then(|| Warning::of_text(line));
    let found = match error_text::parse(line) {
        Some((mut failure, prefix)) => {
            if let Some(fields) = Fields::of_text(prefix, '=') {
                request_line::add_names(&fields, &mut failure);
            }
            Line::from(Failure { time: time::find(prefix), ..failure })
        }
        None if line.contains("RMQ-") => Line::Unreadable,
        None => Line::Other,
    };
    found.with_warning(warning)
}

fn refused_notice(line: &str) -> Option<Failure> {
    // After a failure, the same words are the remark of a peer.
    let (prefix, fields) =
        line.split_once(REFUSED_NOTICE).filter(|(prefix, _)| !error_text::is_possible(prefix))?;
    let (fields, remark) = fields.split_once(" remark")?;
    let fields = Fields::of_text(fields, remark.chars().next()?)?;
    Some(Failure {
        time: time::find(prefix),
        ..request_line::refusal(&fields, remark.get(1..)?.trim_start())?
    })
}

fn of_json(object: &Map<String, Value>, depth: usize) -> Line {
    let [level, target] = ["level", "target"].map(|name| object.get(name).and_then(Value::as_str));
    let is_ours = target.is_some_and(|target| target.starts_with("rocketmq"));
    let event = object.get("fields").and_then(Value::as_object).unwrap_or(object);
    if is_detail(level) && (is_ours || event.contains_key("code_id")) {
        return Line::Other;
    }
    let fields = Fields::of_json(event);
    let message = fields.get("message").or_else(|| fields.get("msg"));
    let failure = message.and_then(|message| match message {
        REFUSED_NOTICE => request_line::refusal(&fields, fields.get("remark")?),
        _ => request_line::parse(&fields, message),
    });
    let is_request =
        target == Some(REQUEST_TARGET) && !message.is_some_and(|it| it.starts_with(OFFSETS_FAILED));
    let line = match failure {
        Some(failure) => Line::from(failure),
        None if is_request || depth == MAX_DEPTH => Line::Unreadable,
        None => {
            let found = match of_values(event, depth + 1) {
                // Some error texts are recognised only next to the target.
                Line::Other if is_ours => {
                    match fields.get("error").map(|error| of_text(&format!("rocketmq: {error}"))) {
                        Some(line @ Line::Failure(..)) => line,
                        _ => Line::Other,
                    }
                }
                line => line,
            };
            let is_own_warning = is_ours && is_warning(level);
            found.with_warning(
                is_own_warning.then(|| Warning::of_fields(message.unwrap_or_default(), &fields)),
            )
        }
    };
    line.at(|| time::of_json(object)).with(|failure| {
        request_line::add_names(&fields, failure);
        // The report of `rmq produce`.
        if let Some(stages) = object.get("stages_us") {
            let micros = |name| if name == "Pause" { object.get("pause_us") } else { stages.get(name) };
            failure.times = TIMES.map(|(name, _)| Some(micros(name)?.as_u64()? / 1000));
        }
    })
}

/// The first failure in the values: the line that a collector has wrapped, or an error that a program has logged.
fn of_values(object: &Map<String, Value>, depth: usize) -> Line {
    let mut found = Line::Other;
    for (name, value) in object {
        let line = match value {
            Value::String(text) => parse_nested(text, depth),
            Value::Object(inner) if depth < MAX_DEPTH => of_json(inner, depth),
            Value::Array(bytes) if name == "MESSAGE" => {
                let bytes: Vec<u8> =
                    bytes.iter().filter_map(|byte| u8::try_from(byte.as_u64()?).ok()).collect();
                parse_nested(&String::from_utf8_lossy(&bytes), depth)
            }
            Value::Array(items) if depth < MAX_DEPTH => of_items(items, depth),
            _ => Line::Other,
        };
        match line {
            Line::Failure(..) => return line,
            Line::Unreadable | Line::Warning(_) => found = line,
            Line::Other => {}
        }
    }
    found
}

/// The only failure among the objects of a list. A line with several is unreadable, since it counts once.
fn of_items(items: &[Value], depth: usize) -> Line {
    let lines = items.iter().filter_map(Value::as_object).map(|item| of_json(item, depth));
    let mut lines = lines.filter(|line| matches!(line, Line::Failure(..) | Line::Unreadable));
    match (lines.next(), lines.next()) {
        (Some(only), None) => only,
        (Some(_), Some(_)) => Line::Unreadable,
        (None, _) => Line::Other,
    }
}

impl From<Failure> for Line {
    fn from(failure: Failure) -> Self {
        Self::Failure(Box::new(failure), None)
    }
}

impl Line {
    fn with(mut self, change: impl FnOnce(&mut Failure)) -> Self {
        if let Self::Failure(failure, _) = &mut self {
            change(failure);
        }
        self
    }

    /// Adds the `warning` of the client that the line is, if it is one.
    fn with_warning(self, warning: Option<Warning>) -> Self {
        let Some(warning) = warning.map(Box::new) else { return self };
        match self {
            Self::Failure(failure, _) if !warning.is_known() => Self::Failure(failure, None),
            Self::Failure(failure, _) if warning.may_report_failure => Self::Failure(failure, Some(warning)),
            // What looks like a broken failure in a known warning is the text of a handler or a peer.
            Self::Unreadable if !warning.is_known() => self,
            Self::Failure(..) | Self::Unreadable | Self::Warning(_) | Self::Other => Self::Warning(warning),
        }
    }

    /// Gives the line a time if it has none.
    fn at(mut self, time: impl Fn() -> Option<Timestamp>) -> Self {
        let warning = match &mut self {
            Self::Failure(failure, warning) => {
                failure.time = failure.time.or_else(&time);
                warning.as_mut()
            }
            Self::Warning(warning) => Some(warning),
            Self::Unreadable | Self::Other => None,
        };
        if let Some(warning) = warning {
            warning.time = warning.time.or_else(time);
        }
        self
    }
}

/// At these levels the client logs attempts and lookups, which are parts of a failure or of a success.
fn is_detail(level: Option<&str>) -> bool {
    matches!(level, Some("TRACE" | "DEBUG"))
}

fn is_warning(level: Option<&str>) -> bool {
    matches!(level, Some("WARN" | "ERROR"))
}

/// Removes the sequences for colours, also as rsyslog escapes them.
fn without_colours(line: &str) -> Cow<'_, str> {
    let Some(start) = ["\x1b[", "#033["].into_iter().find(|start| line.contains(start)) else {
        return line.into();
    };
    let mut parts = line.split(start);
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').strip_prefix(['m', 'K']) {
            Some(text) => plain.push_str(text),
            None => plain.extend([start, part]),
        }
    }
    plain.into()
}

const REFUSED_NOTICE: &str = "a broker has refused a notice";
/// This line has the target of failed requests, but sums up several and lacks their fields.
const OFFSETS_FAILED: &str = "offsets failed: ";
const REQUEST_TARGET: &str = "rocketmq::request";
/// The maximum number of JSON objects around a line.
const MAX_DEPTH: usize = 4;
