//! Messages that a consumer has received.

mod buffered;
mod builder;
mod corrupt;
pub(crate) mod decode;
mod message;
mod packed;

pub(crate) use self::{
    buffered::BufferedMessage,
    decode::{DecodeLimits, decode, decode_packed, decode_single},
    message::Storage,
    packed::PackedMessage,
};
pub use self::{
    builder::ReceivedMessageBuilder,
    corrupt::{CorruptMessage, CorruptMessageKind},
    message::ReceivedMessage,
};

#[cfg(test)]
mod tests;
