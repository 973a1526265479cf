//! Normalizing requests into field names and values that can be compared between clients.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf as _;
use rocketmq_transport::Command;
use serde_json::Value;

/// The set of values seen in each frame, header and body field.
#[derive(Debug, Default)]
pub(super) struct Fields(pub(super) BTreeMap<String, BTreeSet<String>>);

/// The fields of `requests` by code, and those of sends also by the kind of their message.
pub(super) fn by_request(requests: &[Command]) -> BTreeMap<(i32, String), Fields> {
    let mut all = BTreeMap::<_, Fields>::new();
    for request in requests {
        // Java uses separate codes for batches and for the lite pull consumer.
        let code = match request.code().0 {
            320 => 310,
            361 => 11,
            code => code,
        };
        let text = request.field("i").unwrap_or_default();
        let kind = properties(&text).find(|(name, _)| *name == "kind").map_or("", |(_, kind)| kind);
        all.entry((code, kind.to_owned())).or_default().add_request(request);
    }
    all
}

impl Fields {
    fn add_request(&mut self, request: &Command) {
        self.add("code", request.code().0);
        self.add("flag", request.flag());
        self.add("version", request.version());
        self.add("language", request.language().unwrap_or_default());
        request.remark().into_iter().for_each(|remark| self.add("remark", remark));
        for (name, value) in request.fields() {
            match &*name {
                "i" => self.add_properties("i", &value),
                name => self.add(name, value),
            }
        }
        match (request.body(), serde_json::from_slice(request.body())) {
            ([], _) => {}
            (_, Ok(json)) => self.add_json("body", &json),
            (body, _) if request.field("m").is_some_and(|is_batch| is_batch == "true") => {
                self.add_batch(body)
            }
            // Two compressors agree only in the first byte, which names the format.
            (body, _) => self.add("body", str::from_utf8(body).unwrap_or(&format!("{:#x}", body[0]))),
        }
    }

    fn add_properties(&mut self, path: &str, text: &str) {
        properties(text).for_each(|(name, value)| self.add(&format!("{path}.{name}"), value));
    }

    fn add_json(&mut self, path: &str, json: &Value) {
        match json {
            // A JSON member is prefixed with its parent's name only, not the full path.
            Value::Object(members) => {
                let parent = path.rsplit('.').next().unwrap_or(path);
                members.iter().for_each(|(name, value)| self.add_json(&format!("{parent}.{name}"), value));
            }
            Value::Array(items) if items.first().is_some_and(Value::is_object) => {
                items.iter().for_each(|item| self.add_json(path, item));
            }
            Value::Array(items) => {
                let set: BTreeSet<_> = items.iter().map(Value::to_string).collect();
                self.add(path, format!("[{}]", Vec::from_iter(set).join(",")));
            }
            Value::String(text) => self.add(path, text),
            other => self.add(path, other),
        }
    }

    fn add_batch(&mut self, mut body: &[u8]) {
        while body.has_remaining() {
            let length = body.get_u32() as usize;
            let mut entry = body.copy_to_bytes(length - 4);
            for name in ["entry.magic", "entry.crc", "entry.flag"] {
                self.add(name, entry.get_i32());
            }
            let length = entry.get_u32() as usize;
            self.add("entry.body", entry.split_to(length).escape_ascii());
            assert_eq!(usize::from(entry.get_u16()), entry.len());
            self.add_properties("entry", &String::from_utf8_lossy(&entry));
        }
    }

    /// Adds a value, unless it is empty. Times, ids and positions differ in each run, and keep only their
    /// form.
    fn add(&mut self, name: &str, value: impl ToString) {
        let value = value.to_string().replace("compared-java", "compared-rust");
        if value.is_empty() || value == "[]" {
            return;
        }
        let words = value.split(' ').map(|word| match (word.len(), word.parse::<u64>()) {
            (13, Ok(_)) => "<time>",
            (_, Ok(_)) if POSITIONS.contains(&name) => "<number>",
            (32 | 56, _) if word.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'A'..=b'F')) => "<id>",
            _ if OPAQUE.contains(&name) => "<text>",
            _ => word,
        });
        self.0.entry(name.to_owned()).or_default().insert(Vec::from_iter(words).join(" "));
    }
}

fn properties(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split('\u{2}').filter_map(|pair| pair.split_once('\u{1}'))
}

const POSITIONS: &[&str] = &[
    "offset",
    "queueOffset",
    "commitOffset",
    "commitLogOffset",
    "tranStateTableOffset",
    "extraInfo",
    "acks.so",
    "acks.rq",
];
/// Values that are computed from positions, times or names.
const OPAQUE: &[&str] = &["Signature", "recallHandle", "acks.b"];
