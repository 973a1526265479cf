//! Messages that a consumer has received.

mod builder;
mod corrupt;
pub(crate) mod decode;
mod message;
mod packed;

pub use self::{
    builder::ReceivedMessageBuilder,
    corrupt::{CorruptMessage, CorruptMessageKind},
    message::ReceivedMessage,
};
pub(crate) use self::{
    decode::{DecodeLimits, decode, decode_packed, decode_single},
    packed::PackedMessage,
};

#[cfg(test)]
mod tests;
