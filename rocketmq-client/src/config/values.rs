//! Deserializers for the values in configuration files.

use std::{collections::BTreeMap, fmt, path::PathBuf, str::FromStr, time::Duration};

#[cfg(feature = "tls-no-provider")]
use rocketmq_transport::TlsConfig;
use rocketmq_transport::{AclSigner, Limit, ParseSettingError, RetirePolicy, TransportConfig, text};
use serde::{
    Deserialize, Deserializer,
    de::{Error, Unexpected, Visitor},
};

use super::forms::{Forms, NoTable, Scalar, Switch, is_on};
use crate::{
    consumer::{MessageFilter, QueuePosition},
    message::compression::{Compression, CompressionFormat},
    producer::AutoBatch,
};

/// Deserializes a string and parses it with `FromStr`.
pub(super) fn text<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(
    input: D,
) -> Result<Option<T>, D::Error> {
    Option::<String>::deserialize(input)?.map(|text| text.parse().map_err(Error::custom)).transpose()
}

pub(super) fn position<'de, D: Deserializer<'de>>(input: D) -> Result<Option<QueuePosition>, D::Error> {
    /// Serde has no type for a date, so the parsers of TOML pass one as this table.
    #[derive(Deserialize)]
    struct TomlDate {
        #[serde(default, rename = "$__toml_private_datetime")]
        text: String,
    }
    let expected = "earliest, latest, an offset such as offset:42, or a time";
    let text = match Forms::<String, TomlDate>::read(input, expected)? {
        None => return Ok(None),
        Some(Forms::List(mut texts)) if texts.len() == 1 => texts.remove(0),
        Some(Forms::Table(TomlDate { text })) if !text.is_empty() => text,
        Some(_) => return Err(Error::invalid_type(Unexpected::Other("list or table"), &expected)),
    };
    text.parse().map(Some).map_err(Error::custom)
}

pub(super) fn file<'de, D: Deserializer<'de>>(input: D) -> Result<Option<PathBuf>, D::Error> {
    Ok(text_or_off(input, "the path of a file, or \"off\"", is_on)?.map(Into::into))
}

pub(super) fn trace_topic<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    text_or_off(input, "a topic such as RMQ_SYS_TRACE_TOPIC, or \"off\"", is_on)
}

#[cfg(feature = "http-discovery")]
pub(super) fn url<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    text_or_off(input, "a URL, or \"off\"", is_on)
}

pub(super) fn namespace<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    // `no`, `on`, `0` and `1` can be region or tenant names. Reading them as switches would silently select
    // different topics.
    text_or_off(input, "a namespace, or \"off\"", |text| if text.len() > 2 { is_on(text) } else { None })
}

/// Reads an optional string setting. Words such as `off` disable it. Words such as `on` are an error, because
/// the setting needs a value.
fn text_or_off<'de, D: Deserializer<'de>>(
    input: D,
    expected: &'static str,
    is_on: fn(&str) -> Option<bool>,
) -> Result<Option<String>, D::Error> {
    let Some(Scalar(text)) = Scalar::read(input, expected)? else { return Ok(None) };
    match is_on(&text) {
        Some(true) => Err(Error::invalid_value(Unexpected::Str(&text), &expected)),
        Some(false) => Ok(None),
        None => Ok(Some(text)),
    }
}

pub(super) fn duration<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Duration>, D::Error> {
    Ok(Option::deserialize(input)?.map(|Time(time)| time))
}

pub(super) fn durations<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<Duration>>, D::Error> {
    let times = Forms::<Time, NoTable>::read(input, "a duration, or a list of durations")?;
    Ok(times.map(|times| times.into_list().into_iter().map(|Time(time)| time).collect()))
}

pub(super) fn names<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<String>>, D::Error> {
    Ok(Forms::<String, NoTable>::read(input, "a name, or a list of names")?.map(Forms::into_list))
}

/// A text with entries that are separated by semicolons, or a list of such texts.
pub(super) fn addresses<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let addresses = Forms::<String, NoTable>::read(input, "an address, or a list of addresses")?;
    Ok(addresses.map(|addresses| addresses.into_list().join(";")))
}

/// Like [`addresses`], but also accepts a table that maps announced addresses to reachable ones.
pub(super) fn address_map<'de, D: Deserializer<'de>>(input: D) -> Result<Option<String>, D::Error> {
    let expected = "`announced=reachable`, a list of such entries, or a table";
    let entries =
        Forms::<String, BTreeMap<String, String>>::read(input, expected)?.map(|entries| match entries {
            Forms::List(entries) => entries,
            Forms::Table(table) => table.iter().map(|(from, to)| format!("{from}={to}")).collect(),
        });
    Ok(entries.map(|entries| entries.join(";")))
}

pub(super) fn size<'de, D: Deserializer<'de>>(input: D) -> Result<Option<usize>, D::Error> {
    Option::deserialize(input)?.map(|Size(bytes)| bytes.try_into().map_err(Error::custom)).transpose()
}

pub(super) fn subscriptions<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<BTreeMap<String, MessageFilter>, D::Error> {
    let expected = "a topic, a list of topics, or a table of topics with their filters";
    let table = match Forms::<String, BTreeMap<String, String>>::read(input, expected)? {
        Some(Forms::Table(table)) => table,
        Some(Forms::List(topics)) => topics.into_iter().map(|topic| (topic, "*".to_owned())).collect(),
        None => BTreeMap::new(),
    };
    let subscription = |(topic, text): (String, String)| match text.parse() {
        // Keep the spelling, because mqadmin compares members' subscriptions as text.
        Ok(MessageFilter::Tags(_)) if !text.contains(':') => Ok((topic, MessageFilter::TagExpression(text))),
        Ok(filter) => Ok((topic, filter)),
        Err(error) => Err(Error::custom(format_args!("the filter of {topic:?}: {error}"))),
    };
    table.into_iter().map(subscription).collect()
}

pub(super) fn limit<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Limit>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields, expecting = "a table with `requests` and `bytes`")]
    struct Table {
        requests: u64,
        bytes: Size,
    }
    Ok(Option::deserialize(input)?.map(|Table { requests, bytes: Size(bytes) }| Limit { requests, bytes }))
}

pub(super) fn credentials<'de, D: Deserializer<'de>>(input: D) -> Result<Option<AclSigner>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Table {
        access_key: String,
        secret_key: Option<String>,
        secret_key_file: Option<PathBuf>,
        security_token: Option<String>,
    }
    // The original error may quote a secret.
    let expected = "invalid credentials: expected a table with the strings `access_key`, either `secret_key` or `secret_key_file`, and optionally `security_token`";
    let table = Option::<Table>::deserialize(input).map_err(|_| Error::custom(expected))?;
    let Some(table) = table else { return Ok(None) };
    let secret_key = match (table.secret_key, table.secret_key_file) {
        (Some(secret_key), None) => secret_key,
        // The path is not shown, since people give the secret itself by mistake.
        (None, Some(file)) => text::read_secret(&file)
            .map_err(|error| Error::custom(format_args!("`secret_key_file` cannot be read: {error}")))?,
        (Some(_), Some(_)) => {
            return Err(Error::custom("`secret_key` and `secret_key_file` are mutually exclusive"));
        }
        (None, None) => return Err(Error::custom(expected)),
    };
    let mut signer = AclSigner::new(table.access_key, secret_key).map_err(Error::custom)?;
    if let Some(token) = table.security_token {
        signer = signer.security_token(token).map_err(Error::custom)?;
    }
    Ok(Some(signer))
}

#[cfg(feature = "tls-no-provider")]
pub(super) fn tls<'de, D: Deserializer<'de>>(input: D) -> Result<Option<TlsConfig>, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Table {
        #[serde(deserialize_with = "file")]
        root_certificates: Option<PathBuf>,
        #[serde(deserialize_with = "file")]
        client_certificate: Option<PathBuf>,
        #[serde(deserialize_with = "file")]
        client_key: Option<PathBuf>,
        server_name: Option<String>,
        accept_any_certificate: bool,
    }
    let switch = Switch::<Table>::read(input, "true, false, or a table of TLS settings")?;
    if let Switch::Text(_, expected) = switch {
        // The text is not quoted, since it may be a private key.
        return Err(Error::invalid_value(Unexpected::Other("string"), &expected));
    }
    let Some(table) = switch.into_table()? else { return Ok(None) };
    let mut tls = match (table.root_certificates, table.accept_any_certificate) {
        (None, false) => TlsConfig::new(),
        (None, true) => TlsConfig::new().accept_any_certificate(),
        (Some(file), false) => TlsConfig::new().root_certificates(file),
        (Some(_), true) => {
            return Err(Error::custom(
                "`root_certificates` and `accept_any_certificate` are mutually exclusive",
            ));
        }
    };
    match (table.client_certificate, table.client_key) {
        (Some(certificate), Some(key)) => tls = tls.client_certificate(certificate, key),
        (None, None) => {}
        _ => return Err(Error::custom("`client_certificate` and `client_key` must be set together")),
    }
    if let Some(name) = table.server_name {
        tls = tls.server_name(name);
    }
    Ok(Some(tls))
}

/// Defines a table with the fields of a type, into which it converts. Missing keys keep the type's defaults.
macro_rules! table {
    ($table:ident -> $type:ty { $($field:ident: $value:ty $(= $read:literal)?,)+ }) => {
        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields, expecting = "a table of settings, which may be empty")]
        struct $table {
            $($(#[serde(deserialize_with = $read)])? $field: Option<$value>,)+
        }

        impl From<$table> for $type {
            fn from(table: $table) -> Self {
                let mut settings = Self::default();
                $(settings.$field = table.$field.unwrap_or(settings.$field);)+
                settings
            }
        }
    };
}

pub(super) fn compression<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Compression>, D::Error> {
    let table = match Switch::read(
        input,
        "true, false, a format such as \"lz4\", or a table with `format` and `min_bytes`",
    )? {
        Switch::Text(format, _) => {
            Some(CompressionTable { format: Some(format.parse().map_err(Error::custom)?), min_bytes: None })
        }
        switch => switch.into_table()?,
    };
    Ok(table.map(Into::into))
}

pub(super) fn auto_batch<'de, D: Deserializer<'de>>(input: D) -> Result<Option<AutoBatch>, D::Error> {
    let switch = Switch::<AutoBatchTable>::read(input, "true, false, or a table of batch settings")?;
    Ok(switch.into_table()?.map(Into::into))
}

pub(super) fn transport<'de, D: Deserializer<'de>>(input: D) -> Result<Option<TransportConfig>, D::Error> {
    Ok(Option::<TransportTable>::deserialize(input)?.map(Into::into))
}

table!(CompressionTable -> Compression {
    format: CompressionFormat = "text",
    min_bytes: usize = "size",
});

table!(AutoBatchTable -> AutoBatch {
    max_delay: Duration = "duration",
    max_bytes: usize = "size",
    max_messages: usize,
});

table!(TransportTable -> TransportConfig {
    client_limit: Limit = "limit",
    peer_limit: Limit = "limit",
    data_limit: Limit = "limit",
    long_poll_limit: Limit = "limit",
    control_limit: Limit = "limit",
    peer_request_limit: Limit = "limit",
    peer_request_timeout: Duration = "duration",
    max_frame_bytes: usize = "size",
    max_header_bytes: usize = "size",
    max_frame_read: Duration = "duration",
    max_frame_write: Duration = "duration",
    max_write_stall: Duration = "duration",
    connect_timeout: Duration = "duration",
    min_backoff: Duration = "duration",
    max_backoff: Duration = "duration",
    retire: RetirePolicy = "text",
    min_silence: Duration = "duration",
    late_window: Duration = "duration",
    max_tombstones: usize,
    max_drain: Duration = "duration",
    max_idle: Duration = "duration",
    max_peer_idle: Duration = "duration",
});

struct Time(Duration);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_str(TimeVisitor)
    }
}

struct TimeVisitor;

impl Visitor<'_> for TimeVisitor {
    type Value = Time;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(A_DURATION)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Time, E> {
        humantime::parse_duration(text)
            .map(Time)
            .map_err(|_| E::custom(ParseSettingError::new(text, A_DURATION)))
    }
}

struct Size(u64);

impl<'de> Deserialize<'de> for Size {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(SizeVisitor)
    }
}

struct SizeVisitor;

impl Visitor<'_> for SizeVisitor {
    type Value = Size;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(A_SIZE)
    }

    fn visit_u64<E: Error>(self, bytes: u64) -> Result<Size, E> {
        Ok(Size(bytes))
    }

    fn visit_i64<E: Error>(self, bytes: i64) -> Result<Size, E> {
        bytes.try_into().map(Size).map_err(|_| E::invalid_value(Unexpected::Signed(bytes), &self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Size, E> {
        text::size(text).map(Size).ok_or_else(|| E::custom(ParseSettingError::new(text, A_SIZE)))
    }
}

const A_DURATION: &str = "a duration with a unit, such as \"250ms\", \"3s\" or \"1h 30m\"";
const A_SIZE: &str = "a size such as 4096 or \"16MiB\": a whole number of B, kB, MB, GB, KiB, MiB or GiB, or of k, M or G for the last three";
