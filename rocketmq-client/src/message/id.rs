//! Parsing message ids.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    str::FromStr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Buf;
use rocketmq_transport::Excerpt;

use super::calendar::{MILLIS_A_DAY, start_of_month};

/// A parsed client-assigned message id, which tells which process sent the message, and when.
///
/// Parse it from [`SendReceipt::message_id`](crate::SendReceipt::message_id) or
/// [`ReceivedMessage::message_id`](crate::ReceivedMessage::message_id): 32 hexadecimal digits, or 56 with an
/// IPv6 address. Brokers accept any string as an id, so ids from unusual clients may fail to parse.
///
/// # Examples
///
/// ```
/// use rocketmq_client::MessageId;
///
/// let id: MessageId = "0A00000104D2ABCD1234A4CB80000007".parse()?;
/// assert_eq!((id.address.to_string(), id.process, id.counter), ("10.0.0.1".to_owned(), 1_234, 7));
/// # Ok::<(), rocketmq_client::MessageIdError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct MessageId {
    /// The sender's IP address.
    pub address: IpAddr,
    /// The low 16 bits of the process id.
    pub process: u16,
    /// Distinguishes the producers of a process.
    pub generator: u32,
    /// The time since the start of the month, in milliseconds.
    pub since_month_ms: u32,
    /// The producer's sequence number for this id.
    pub counter: u16,
}

impl MessageId {
    /// Returns when the client created the id, according to the client's clock. An id does not contain the
    /// month, so `near` must be less than a month after the creation. The message's store time is a good
    /// choice.
    ///
    /// This crate counts from the start of the month in UTC, but Java clients use local time. For their ids,
    /// the result is off by their time zone offset.
    #[must_use]
    pub fn created_at(&self, near: SystemTime) -> SystemTime {
        let near = near.duration_since(UNIX_EPOCH).unwrap_or_default();
        let near_ms = u64::try_from(near.as_millis()).unwrap_or(u64::MAX);
        let month = start_of_month(near_ms);
        let since_month = u64::from(self.since_month_ms);
        let is_in_month = month.saturating_add(since_month) <= near_ms.saturating_add(MILLIS_A_DAY);
        let month = if is_in_month { month } else { start_of_month(month.saturating_sub(1)) };
        UNIX_EPOCH + Duration::from_millis(month) + Duration::from_millis(since_month)
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_address(self.address, f)?;
        write!(f, "{:04X}{:08X}{:08X}{:04X}", self.process, self.generator, self.since_month_ms, self.counter)
    }
}

impl FromStr for MessageId {
    type Err = MessageIdError;

    fn from_str(text: &str) -> Result<Self, MessageIdError> {
        let (address, rest) = parse(text)?;
        let mut rest = &rest[..];
        Ok(Self {
            address,
            process: rest.get_u16(),
            generator: rest.get_u32(),
            since_month_ms: rest.get_u32(),
            counter: rest.get_u16(),
        })
    }
}

/// A parsed broker-assigned message id, which tells where the message is stored.
///
/// Parse it from [`SendReceipt::offset_message_id`](crate::SendReceipt::offset_message_id), which has as many
/// digits as a [`MessageId`]. A client-assigned id almost never parses as this type, because the port would
/// be too large.
///
/// # Examples
///
/// ```
/// use rocketmq_client::OffsetMessageId;
///
/// let id: OffsetMessageId = "0A00000100002A9F0000000000001000".parse()?;
/// assert_eq!((id.store_host, id.log_offset), (([10, 0, 0, 1], 10_911).into(), 4_096));
/// # Ok::<(), rocketmq_client::MessageIdError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct OffsetMessageId {
    /// The address of the broker.
    pub store_host: SocketAddr,
    /// The position in the broker's commit log, in bytes.
    pub log_offset: i64,
}

impl OffsetMessageId {
    pub(crate) const fn new(store_host: SocketAddr, log_offset: i64) -> Self {
        Self { store_host, log_offset }
    }
}

impl fmt::Display for OffsetMessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_address(self.store_host.ip(), f)?;
        write!(f, "{:08X}{:016X}", self.store_host.port(), self.log_offset)
    }
}

impl FromStr for OffsetMessageId {
    type Err = MessageIdError;

    fn from_str(text: &str) -> Result<Self, MessageIdError> {
        let (address, rest) = parse(text)?;
        let mut rest = &rest[..];
        let port = rest.get_u32();
        let log_offset = rest.get_i64();
        let port = u16::try_from(port).map_err(|_| MessageIdError::new(text, Reason::Port(port)))?;
        if log_offset < 0 {
            return Err(MessageIdError::new(text, Reason::LogOffset(log_offset)));
        }
        Ok(Self::new((address, port).into(), log_offset))
    }
}

/// An error from parsing a message id. It quotes the input and gives the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a message id: {reason}")]
pub struct MessageIdError {
    text: String,
    reason: Reason,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Reason {
    #[error("it has {0} characters instead of 32 or 56")]
    Length(usize),
    #[error("{0:?} is not a hexadecimal digit")]
    Digit(char),
    #[error("it encodes the invalid port {0}")]
    Port(u32),
    #[error("it encodes the negative log offset {0}")]
    LogOffset(i64),
}

impl MessageIdError {
    fn new(text: &str, reason: Reason) -> Self {
        Self { text: Excerpt::name(text).to_string(), reason }
    }

    /// The stable identifier of the failure: `RMQ-C16`.
    #[must_use]
    pub fn code_id(&self) -> &'static str {
        "RMQ-C16"
    }
}

/// Reads the address and the 12 bytes behind it.
fn parse(text: &str) -> Result<(IpAddr, [u8; 12]), MessageIdError> {
    if let Some(character) = text.chars().find(|character| !character.is_ascii_hexdigit()) {
        return Err(MessageIdError::new(text, Reason::Digit(character)));
    }
    let number = |digits| u128::from_str_radix(digits, 16).expect("up to 32 hexadecimal digits");
    let address = match text.len() {
        32 => Ipv4Addr::from_bits((number(text) >> 96) as u32).into(),
        56 => Ipv6Addr::from_bits(number(&text[..32])).into(),
        length => return Err(MessageIdError::new(text, Reason::Length(length))),
    };
    let [_, _, _, _, rest @ ..] = number(&text[text.len() - 24..]).to_be_bytes();
    Ok((address, rest))
}

fn write_address(address: IpAddr, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match address {
        IpAddr::V4(address) => write!(f, "{:08X}", address.to_bits()),
        IpAddr::V6(address) => write!(f, "{:032X}", address.to_bits()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message_id(text: &str) -> Result<MessageId, MessageIdError> {
        text.parse()
    }

    fn offset_message_id(text: &str) -> Result<OffsetMessageId, MessageIdError> {
        text.parse()
    }

    #[test]
    fn an_id_of_a_broker_has_its_address_and_the_position_in_its_log() {
        for (text, store_host) in [
            ("0A00000100002A9F0000000000001000", "10.0.0.1:10911"),
            ("0000000000000000000000000000000100002A9F0000000000001000", "[::1]:10911"),
        ] {
            let id = offset_message_id(text).unwrap();
            assert_eq!((id.store_host.to_string(), id.log_offset), (store_host.to_owned(), 4_096));
            assert_eq!(id.to_string(), text);
        }
    }

    #[test]
    fn an_id_of_a_client_has_its_process_and_its_time() {
        for address in ["0A000001", "20010DB8000000000000000000000001"] {
            let text = format!("{address}04D2ABCD1234000003E80007");
            let id = message_id(&text).unwrap();
            let parts = (id.process, id.generator, id.since_month_ms, id.counter);
            assert_eq!(parts, (1_234, 0xABCD_1234, 1_000, 7));
            assert_eq!((id.to_string(), id.address.is_ipv4()), (text, address.len() == 8));
        }
    }

    #[test]
    fn an_id_was_created_in_the_month_before_a_time_or_within_a_day_after_it() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let day = 24 * 3_600;
        let march = 1_772_323_200;
        for (since_month, near, created) in [
            (5, march + 5, march + 5),
            // Stored in March, created on the last of February.
            (28 * day - 5, march + 1, march - 5),
            // The clock of the client is ahead.
            (2 * day, march + day + 1, march + 2 * day),
        ] {
            let since_month = since_month * 1_000;
            let id = message_id(&format!("0A00000104D2ABCD1234{since_month:08X}0007")).unwrap();
            assert_eq!(id.created_at(at(near)), at(created), "{since_month} near {near}");
        }
    }

    #[test]
    fn a_text_that_is_no_id_is_named_with_the_reason() {
        for (text, reason) in [
            ("", "\"\" is not a message id: it has 0 characters instead of 32 or 56"),
            ("0A0000010000XA9F0000000000001000", "'X' is not a hexadecimal digit"),
            ("+A00000100002A9F0000000000001000", "'+' is not a hexadecimal digit"),
            ("0A00000104D2ABCD1234000003E80007", "it encodes the invalid port 80915405"),
            ("0A00000100002A9FF000000000001000", "it encodes the negative log offset -"),
        ] {
            let error = offset_message_id(text).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
        assert!(message_id(&"é".repeat(1 << 20)).unwrap_err().to_string().len() < 500);
    }

    proptest! {
        #[test]
        fn every_valid_id_reads_as_it_was_written(text in "[0-9A-F]{32}|[0-9A-F]{56}") {
            prop_assert_eq!(message_id(&text).unwrap().to_string(), text.clone());
            if let Ok(id) = offset_message_id(&text) {
                prop_assert_eq!(id.to_string(), text);
            }
        }

        #[test]
        fn no_text_makes_the_parser_panic(text in ".*") {
            prop_assert!(message_id(&text).is_err() || text.len() >= 32);
        }
    }
}
