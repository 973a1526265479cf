//! Framing: encodes and decodes commands, within limits.

mod binary;
pub(crate) mod command;
pub(crate) mod decode;
mod digits;
mod draft;
mod encode;
mod error;
mod field;
mod head;
mod header;
mod json;
mod language;
mod parts;
mod prefix;
mod received;
mod slice_writer;
mod word;

pub use self::{
    decode::decode_frame,
    error::{EncodeError, FirstBytes, FrameError, JsonError},
    field::Field,
    json::normalize_json,
    parts::EncodeOptions,
    prefix::FrameLimits,
    received::Command,
};
pub(crate) use self::{
    decode::{announced_len, decode},
    draft::DraftHead,
    parts::CommandParts,
};

#[cfg(test)]
mod tests;
