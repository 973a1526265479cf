//! Requests, responses, and their frames.
//!
//! A [`Request`] consists of a [`Code`], a [`Header`] and a body. A request or response received from a peer
//! is a [`Command`]. The transport encodes and decodes frames for you; use [`decode_frame`] to read frames
//! from another source.
//!
//! # Frames
//!
//! ```text
//! 0        4          5            8                8 + header length
//! ├────────┼──────────┼────────────┼────────────────┼──────────────┐
//! │ length │ encoding │ header     │ header         │ body         │
//! │ i32    │ u8       │ length u24 │ JSON or binary │              │
//! └────────┴──────────┴────────────┴────────────────┴──────────────┘
//! ```
//!
//! The length counts the bytes after it. The encoding is 0 for JSON and 1 for binary. A response need not
//! have the encoding of its request: 5.x brokers respond to binary requests in JSON.
//!
//! A received header may have unknown members, languages and versions, and numbers or booleans in place of
//! text. Invalid lengths, invalid UTF-8 and numbers out of range are a [`FrameError`], which closes the
//! connection.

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
