//! Requests, responses, and their frames.
//!
//! A [`Request`] consists of a [`Code`], a [`Header`] and a body. A request or response received from a peer
//! is a [`Command`]. The transport encodes and decodes frames for you; use [`decode_frame`] to read frames
//! from another source.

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
    command::{Code, FieldError, Fields, Header, HeaderEncoding, Language, Opaque, Request, Response},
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
