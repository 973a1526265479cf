//! The connection from the settings file of a service.
//!
//! The file has secrets, so no error quotes it: a syntax error has only its line, and an invalid value only its key and what was expected.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use clap::Args;
use rocketmq_client::ClientConfig;
use rocketmq_transport::{Excerpt, text};
use serde::{
    Deserialize as _, Deserializer,
    de::{IntoDeserializer, Visitor, value::MapDeserializer},
    forward_to_deserialize_any,
};
use serde_json::{Map, Value};

use crate::error::CommandError;

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// Reads the connection from the settings of a service: a .toml, .yaml or .json file of up to 1 MiB with the keys of ClientConfig. The
    /// other options win over it
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,

    /// The section of --config, such as app.rocketmq; `.` is the whole file [default: the one with `namesrv` or `namesrv_url`]
    #[arg(long, value_name = "KEYS", requires = "config")]
    pub(super) config_section: Option<String>,
}

/// The settings in the file. They are empty without one.
pub(super) fn read(args: &ConfigArgs) -> Result<ClientConfig, CommandError> {
    let Some(path) = &args.config else { return Ok(ClientConfig::default()) };
    let config = parse(path).and_then(|file| {
        let (name, section) = match args.config_section.as_deref() {
            Some(name) => named_section(&file, name)?,
            None => only_section(&file)?,
        };
        settings(&name, section)
    });
    let mut config = config
        .map_err(|reason| CommandError::usage(format_args!("{}: {reason}", Excerpt::text(path.display()))))?;
    // With the service's name, brokers would take this program for the service. Its traces are not the operator's either.
    config.instance_name = None;
    config.trace_topic = None;
    Ok(config)
}

fn parse(path: &Path) -> Result<Value, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| format!("it cannot be read: {error}"))? as u64 > MAX_BYTES {
        return Err("it is longer than 1 MiB".to_owned());
    }
    let decoded = text::decode(&bytes).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let text = decoded.ok_or("it is neither UTF-8 nor UTF-16")?;
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let (format, parsed) = match &*extension {
        "json" => ("JSON", serde_json::from_str(&text).map_err(|error| Some(error.line()))),
        "toml" => {
            let line = |start| text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1;
            ("TOML", toml::from_str(&text).map_err(|error| error.span().map(|span| line(span.start))))
        }
        "yaml" | "yml" => ("YAML", parse_yaml(&text)),
        _ => return Err("its name has to end with .toml, .yaml, .yml or .json".to_owned()),
    };
    parsed.map_err(|line| match line {
        Some(line) => format!("it is not valid {format} in line {line}"),
        None => format!("it is not one valid document of {format}"),
    })
}

/// An error has its line.
fn parse_yaml(text: &str) -> Result<Value, Option<usize>> {
    let line = |error: yaml_serde::Error| error.location().map(|at| at.line());
    let mut yaml: yaml_serde::Value = yaml_serde::from_str(text).map_err(line)?;
    yaml.apply_merge().map_err(line)?;
    serde_json::to_value(yaml).map_err(|_| None)
}

/// The keys that lead to a section, each with a dot after it, and the section.
type Section<'a> = (String, &'a Map<String, Value>);

fn named_section<'a>(file: &'a Value, name: &str) -> Result<Section<'a>, String> {
    let keys = Vec::from_iter(name.split('.').filter(|key| !key.is_empty()));
    let section = keys.iter().try_fold(file, |table, key| table.get(key)).and_then(Value::as_object);
    let section = section.ok_or_else(|| format!("it has no section `{}`", Excerpt::name(name)))?;
    Ok((keys.iter().flat_map(|key| [key, "."]).collect(), section))
}

fn only_section(file: &Value) -> Result<Section<'_>, String> {
    let mut found = Vec::new();
    let mut open = vec![(String::new(), file)];
    while let Some((name, value)) = open.pop() {
        let Some(table) = value.as_object() else { continue };
        open.extend(table.iter().map(|(key, inner)| (format!("{name}{key}."), inner)));
        if table.contains_key("namesrv") || table.contains_key("namesrv_url") {
            found.push((name, table));
        }
    }
    if found.len() > 1 {
        let names = found.iter().rev().map(|(name, _)| name.strip_suffix('.').unwrap_or("."));
        let names = Vec::from_iter(names).join(", ");
        return Err(format!(
            "several sections have name servers, so choose one with --config-section: {}",
            Excerpt::text(names)
        ));
    }
    found.pop().ok_or_else(|| {
        "no section has `namesrv` or `namesrv_url`, so name one with --config-section".to_owned()
    })
}

fn settings(name: &str, section: &Map<String, Value>) -> Result<ClientConfig, String> {
    let mut track = serde_path_to_error::Track::new();
    let table = Value::Object(section.clone());
    let input = serde_path_to_error::Deserializer::new(AnyType(&table), &mut track);
    ClientConfig::deserialize(input).map_err(|error| {
        let key = format!("{name}{}", safe_key(&track.path().to_string()));
        format!("`{}`: {}", Excerpt::name(key), Excerpt::message(without_value(&error.to_string())))
    })
}

/// Passes a value to its reader whatever type that has asked for, as the parsers of TOML do. A plain `Value` would refuse
/// `trace_topic: false`, which the service accepts.
struct AnyType<'a>(&'a Value);

impl<'de> Deserializer<'de> for AnyType<'de> {
    type Error = serde_json::Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        let Value::Object(table) = self.0 else { return self.0.deserialize_any(visitor) };
        MapDeserializer::new(table.iter().map(|(key, value)| (key.as_str(), Self(value))))
            .deserialize_any(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, serde_json::Error> for AnyType<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// The part of `path` that cannot be a secret. In YAML, a missing blank after a colon makes the value a part of the key.
fn safe_key(path: &str) -> &str {
    if path.starts_with(CREDENTIALS) {
        return CREDENTIALS;
    }
    path.split(|c: char| !(c.is_alphanumeric() || "_-.[]".contains(c))).next().unwrap_or_default()
}

/// The text of an error without what serde quotes of the file. The errors of the library itself quote no secret.
fn without_value(error: &str) -> String {
    match error.rsplit_once(", expected ") {
        Some((_, known)) if error.starts_with("unknown field") => format!("unknown key, expected {known}"),
        Some((_, expected)) => format!("expected {expected}"),
        None => error.to_owned(),
    }
}

const CREDENTIALS: &str = "credentials";
const MAX_BYTES: u64 = 1 << 20;
