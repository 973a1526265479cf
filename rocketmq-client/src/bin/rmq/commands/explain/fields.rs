//! The fields of a log event, in text or JSON.

use std::borrow::Cow;

use rocketmq_transport::Stage;
use serde_json::{Map, Value};

use super::failure::{self, Failure, Origin, TIMES};

/// Names and values. The first of a name applies: the compact format appends the fields of spans.
pub(super) struct Fields<'a>(Vec<(&'a str, Cow<'a, str>)>);

impl<'a> Fields<'a> {
    /// Reads `a=1 b="x"`, or `a: 1, b: "x"` of the pretty format. `None` if the text ends inside quotes.
    pub(super) fn of_text(mut text: &'a str, separator: char) -> Option<Self> {
        let mut fields = Vec::with_capacity(24);
        while let Some((before, after)) = text.split_once(separator) {
            let name = before.rsplit([' ', '\t', '{']).next().unwrap_or(before);
            let after = if separator == ':' { after.trim_start() } else { after };
            let (value, rest) = match after.strip_prefix('"') {
                Some(quoted) => unquote(quoted)?,
                None => {
                    let (value, rest) = after.split_once([' ', '\t', ',', '}', '"']).unwrap_or((after, ""));
                    (value.into(), rest)
                }
            };
            fields.push((name, value));
            text = rest;
        }
        Some(Self(fields))
    }

    pub(super) fn of_json(object: &'a Map<String, Value>) -> Self {
        let fields = object.iter().filter_map(|(name, value)| match value {
            Value::String(text) => Some((name.as_str(), text.into())),
            Value::Number(_) | Value::Bool(_) => Some((name.as_str(), value.to_string().into())),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        });
        Self(fields.collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(found, _)| *found == name).map(|(_, value)| &**value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (*name, &**value))
    }

    /// The failure of a line with the target `rocketmq::request`, whose text before the fields is `message`.
    pub(super) fn failure(&self, message: &str) -> Option<Failure> {
        let numbers = self.0.iter().filter(|(name, _)| TIMES.iter().any(|(_, field)| field == name));
        if numbers.map(|(_, value)| value.parse::<u64>()).any(|number| number.is_err()) {
            return None;
        }
        let number = |name| self.get(name)?.parse::<u64>().ok();
        let reasons = [" failed: ", " failed like this one: "].map(|start| message.split_once(start));
        let reason = reasons.into_iter().flatten().min_by_key(|(before, _)| before.len());
        let reason = reason.map_or(message, |(_, reason)| reason);
        let mut failure = Failure {
            count: self
                .get("folded")
                .map_or(Some(1), |count| count.parse().ok().filter(|count| *count > 0))?,
            stage: Some(failure::stage(self.get("stage")?)?),
            certainty: Some(failure::certainty(self.get("certainty")?)?),
            // Only a send fails before it has made a request.
            is_send: number("request").is_none_or(failure::is_send),
            attempt: number("attempt"),
            budget_ms: number("budget_ms"),
            elapsed_ms: Some(number("elapsed_ms")?),
            times: TIMES.map(|(_, field)| number(field)),
            last_heard_ms: number("last_heard_ms"),
            received_since_written: self.get("received_since_written").and_then(|value| value.parse().ok()),
            client_stalled_ms: number("client_stalled_ms"),
            ..Failure::new(Origin::RequestLine, failure::code(self.get("code_id")?)?, reason)
        };
        // The count is the last field, so a line that was cut lacks it.
        if self.get("folded").is_none() && message.strip_suffix(reason)?.ends_with("like this one: ") {
            return None;
        }
        self.add_names(&mut failure);
        Some(failure)
    }

    /// The failure of a line about a refused heartbeat, which is all that an idle client with wrong keys logs.
    pub(super) fn refusal(&self, remark: &str) -> Option<Failure> {
        let reason = format!("the broker answered {}: {remark}", self.get("status")?);
        let mut failure = Failure::new(Origin::RequestLine, failure::code("RMQ-C08")?, &reason);
        failure.stage = Some(Stage::AwaitingResponse);
        self.add_names(&mut failure);
        Some(failure)
    }

    /// Gives `failure` the names that it lacks.
    pub(super) fn add_names(&self, failure: &mut Failure) {
        let Failure { broker, peer, topic, message_id, .. } = failure;
        for (name, value) in
            [("broker", broker), ("peer", peer), ("topic", topic), ("message_id", message_id)]
        {
            if value.is_none() {
                *value = self.get(name).map(failure::name);
            }
        }
    }
}

/// The text up to the closing quote, and the rest. Escapes of control characters are kept.
fn unquote(text: &str) -> Option<(Cow<'_, str>, &str)> {
    let mut is_escaped = false;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    let value = &text[..end];
    let value = if value.contains('\\') {
        value.replace("\\\"", "\"").replace("\\\\", "\\").into()
    } else {
        value.into()
    };
    Some((value, &text[end + 1..]))
}
