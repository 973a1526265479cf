//! A command to be encoded.

use std::borrow::Cow;

use super::command::{
    Code, FLAG_RESPONSE, FieldSink, Fields, Header, HeaderEncoding, Opaque, Request, Response,
};

/// How a request or response is encoded outside of a [`Transport`](crate::Transport).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EncodeOptions {
    /// The encoding of the header. Default JSON.
    pub encoding: HeaderEncoding,
    /// The `version` field (`MQVersion`). Default 0.
    pub version: i16,
}

/// All parts of an outgoing command except its body.
#[derive(Clone, Copy)]
pub(crate) struct CommandParts<'a> {
    pub(crate) code: Code,
    pub(crate) opaque: Opaque,
    pub(crate) flag: i32,
    pub(crate) version: i16,
    pub(crate) remark: Option<&'a str>,
    pub(crate) header: &'a dyn Header,
    /// The fields added by the signer, after those of the header.
    pub(crate) signature: &'a [(Cow<'static, str>, String)],
    pub(crate) body_len: usize,
    pub(crate) encoding: HeaderEncoding,
}

impl<'a> CommandParts<'a> {
    /// The parts of an unsigned request that expects a response.
    pub(crate) fn request(request: &'a Request<'_>, opaque: Opaque, options: EncodeOptions) -> Self {
        Self {
            code: request.code,
            opaque,
            flag: 0,
            version: options.version,
            remark: None,
            header: request.header,
            signature: &[],
            body_len: request.body.len(),
            encoding: options.encoding,
        }
    }

    /// The response to the request with `opaque`.
    pub(crate) fn response(response: &'a Response, opaque: Opaque, options: EncodeOptions) -> Self {
        Self {
            code: response.code,
            opaque,
            flag: FLAG_RESPONSE,
            version: options.version,
            remark: response.remark.as_deref(),
            header: &*response.header,
            signature: &[],
            body_len: response.body.len(),
            encoding: options.encoding,
        }
    }

    /// The fields of the header, then those of the signer.
    pub(super) fn write_fields(&self, sink: &mut dyn FieldSink) {
        let mut fields = Fields::new(sink);
        self.header.write(&mut fields);
        for (name, value) in self.signature {
            fields.str(name, value);
        }
    }

    /// The encoding that is used. A code of more than 16 bits needs JSON.
    pub(super) fn encoding(&self) -> HeaderEncoding {
        match self.encoding {
            HeaderEncoding::Binary if i16::try_from(self.code.0).is_ok() => HeaderEncoding::Binary,
            HeaderEncoding::Binary | HeaderEncoding::Json => HeaderEncoding::Json,
        }
    }
}
