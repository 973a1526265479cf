//! Requests, responses, and their frames.
//!
//! A [`Request`] has a [`Code`], a [`Header`] and a body. What arrives from a peer is a [`Command`]. A transport encodes and decodes frames by
//! itself; [`decode_frame`] is for programs that read them elsewhere.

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
