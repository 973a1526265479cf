//! Responses that scripted peers send.

use bytes::Bytes;

use crate::codec::{
    EncodeOptions, FrameLimits,
    command::{Code, Opaque, Response},
};

/// A response with code success, without fields and body.
pub(super) fn success() -> Response {
    Response { code: Code::SUCCESS, remark: None, header: Box::new(()), body: Bytes::new() }
}

/// The frame of [`success`].
pub(super) fn encoded_success(opaque: Opaque) -> Vec<u8> {
    encoded(&success(), opaque, EncodeOptions::default())
}

pub(super) fn encoded(response: &Response, opaque: Opaque, options: EncodeOptions) -> Vec<u8> {
    response.encode(opaque, options, &FrameLimits::default()).expect("a scripted response fits a frame")
}
