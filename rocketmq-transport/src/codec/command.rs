//! Requests and responses as values: codes, opaques, fields and bodies.

mod field_error;
mod field_list;
mod fields;

#[cfg(test)]
mod tests;

use std::{borrow::Cow, fmt};

use bytes::Bytes;

pub(crate) use self::fields::FieldSink;
pub use self::{
    field_error::FieldError,
    fields::{Fields, Header, Language},
};
use crate::error::excerpt::Excerpt;

/// The operation of a request, or the status of a response (`RequestCode`, `ResponseCode`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Code(pub i32);

impl Code {
    /// Status 0: success.
    pub const SUCCESS: Self = Self(0);
    /// Status 1: the peer failed for some reason.
    pub const SYSTEM_ERROR: Self = Self(1);
    /// Status 2: the peer is busy and has not carried out the request.
    pub const SYSTEM_BUSY: Self = Self(2);
    /// Status 3: the peer does not know the operation.
    pub const REQUEST_CODE_NOT_SUPPORTED: Self = Self(3);
    /// Status 1500: the server is shutting down and has not carried out the request. Another one may already serve its address.
    pub const GO_AWAY: Self = Self(1500);
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number that matches a response to its request. It is unique among the live requests and tombstones of a
/// generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Opaque(pub i32);

impl fmt::Display for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The encoding of a header (`SerializeType`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum HeaderEncoding {
    /// Type byte 0: a JSON object.
    #[default]
    Json,
    /// Type byte 1: the compact ROCKETMQ form. It has 16 bits for the code. A request with a longer code is sent as
    /// JSON, since brokers would read another code.
    Binary,
}

/// A request to be sent: code, typed fields and body.
///
/// `Debug` shows the names of the fields and the length of the body, never a value.
#[derive(Clone)]
pub struct Request<'a> {
    /// The operation.
    pub code: Code,
    /// The fields: a list such as `&[("topic", "orders")]`, a type of your own, or `&()` for none.
    pub header: &'a dyn Header,
    /// The body; the protocol does not distinguish an empty body from none.
    pub body: Bytes,
}

impl<'a> Request<'a> {
    /// A request without a body.
    #[must_use]
    pub const fn new(code: Code, header: &'a dyn Header) -> Self {
        Self { code, header, body: Bytes::new() }
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// The fields of the header in the order in which brokers sign them: by name, compared in UTF-16 units. A name that
    /// the header writes twice is returned once, with its last value, as brokers read it.
    ///
    /// This is meant for [signers](crate::Signer). It allocates memory for each field.
    ///
    /// # Examples
    ///
    /// ```
    /// use bytes::Bytes;
    /// use rocketmq_transport::{Code, Fields, Header, Request};
    ///
    /// struct Offset;
    ///
    /// impl Header for Offset {
    ///     fn write(&self, fields: &mut Fields<'_>) {
    ///         fields.str("topic", "orders");
    ///         fields.int("queueId", 3);
    ///     }
    /// }
    ///
    /// let request = Request { code: Code(30), header: &Offset, body: Bytes::new() };
    /// let fields = request.fields();
    /// assert_eq!(fields[0], ("queueId".to_owned(), "3".to_owned()));
    /// assert_eq!(fields[1], ("topic".to_owned(), "orders".to_owned()));
    /// ```
    #[must_use]
    pub fn fields(&self) -> Vec<(String, String)> {
        field_list::sorted(self.header)
    }
}

impl fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request")
            .field("code", &self.code.0)
            .field("fields", &field_list::names(self.header))
            .field("body_len", &self.body.len())
            .finish()
    }
}

/// A response to be sent by a [server](crate::Server), or to a [request of a peer](crate::PeerRequestHandler).
///
/// `Debug` shows the names of the fields and the length of the body, never a value.
///
/// # Examples
///
/// ```
/// use rocketmq_transport::{Code, Response};
///
/// let found = Response::success().with_header([("offset", "42")]).with_body("two apples");
/// let refused = Response::new(Code::SYSTEM_BUSY).with_remark("try again later");
/// ```
pub struct Response {
    /// The status.
    pub code: Code,
    /// Text for people, usually the reason of a failure.
    pub remark: Option<Cow<'static, str>>,
    /// The typed fields; `Box::new(())` for none, which allocates nothing.
    pub header: Box<dyn Header>,
    /// The body; the protocol does not distinguish an empty body from none.
    pub body: Bytes,
}

impl Response {
    /// A response with the status `code`, and without a remark, fields or a body.
    #[must_use]
    pub fn new(code: Code) -> Self {
        Self { code, remark: None, header: Box::new(()), body: Bytes::new() }
    }

    /// An empty response with the status [`Code::SUCCESS`].
    #[must_use]
    #[doc(alias = "ok")]
    pub fn success() -> Self {
        Self::new(Code::SUCCESS)
    }

    /// The response to a request with a `code` that this side does not know: [`Code::REQUEST_CODE_NOT_SUPPORTED`].
    #[must_use]
    pub fn not_supported(code: Code) -> Self {
        Self::new(Code::REQUEST_CODE_NOT_SUPPORTED)
            .with_remark(format!("request code {code} is not supported"))
    }

    /// Sets the remark.
    #[must_use]
    pub fn with_remark(self, remark: impl Into<Cow<'static, str>>) -> Self {
        Self { remark: Some(remark.into()), ..self }
    }

    /// Replaces the fields with a list such as `[("offset", "42")]`, or with a type of your own.
    #[must_use]
    pub fn with_header(self, header: impl Header + 'static) -> Self {
        Self { header: Box::new(header), ..self }
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Response")
            .field("code", &self.code.0)
            .field("remark", &self.remark.as_deref().map(Excerpt::name))
            .field("fields", &field_list::names(&*self.header))
            .field("body_len", &self.body.len())
            .finish()
    }
}

/// Bit 0 of the flag word (`RPC_TYPE`): a response.
pub(crate) const FLAG_RESPONSE: i32 = 1;
/// Bit 1 of the flag word (`RPC_ONEWAY`): a request without a response.
pub(crate) const FLAG_ONEWAY: i32 = 2;
