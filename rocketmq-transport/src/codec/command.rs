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
    /// Status 1: an unspecified error at the peer.
    pub const SYSTEM_ERROR: Self = Self(1);
    /// Status 2: the peer is busy and has not carried out the request.
    pub const SYSTEM_BUSY: Self = Self(2);
    /// Status 3: the peer does not know the operation.
    pub const REQUEST_CODE_NOT_SUPPORTED: Self = Self(3);
    /// Status 1500: the server is shutting down and has not carried out the request. A replacement may
    /// already be listening on the same address.
    pub const GO_AWAY: Self = Self(1500);
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The correlation id that matches a response to its request. It is unique within a connection, among both
/// pending requests and abandoned ones whose response may still arrive.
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
    /// Type byte 1: the compact ROCKETMQ encoding, which stores the code in 16 bits. A request whose code
    /// does not fit is sent as JSON, because brokers would otherwise read the wrong code.
    Binary,
}

/// A request to be sent: code, typed fields and body.
///
/// `Debug` shows the field names and the body length, never a value.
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
    /// Creates a request without a body.
    #[must_use]
    pub const fn new(code: Code, header: &'a dyn Header) -> Self {
        Self { code, header, body: Bytes::new() }
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(self, body: impl Into<Bytes>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// Returns the header fields in the order in which brokers sign them: sorted by name, in UTF-16 code
    /// units. If the header writes a name twice, only the last value is returned, which is the one that
    /// brokers use.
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

/// A response sent by a [server](crate::Server), or in reply to a
/// [peer's request](crate::PeerRequestHandler).
///
/// `Debug` shows the field names and the body length, never a value.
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
    /// Human-readable text, usually the reason for a failure.
    pub remark: Option<Cow<'static, str>>,
    /// The typed fields; `Box::new(())` for none, which allocates nothing.
    pub header: Box<dyn Header>,
    /// The body; the protocol does not distinguish an empty body from none.
    pub body: Bytes,
}

impl Response {
    /// Creates a response with the status `code` and no remark, fields or body.
    #[must_use]
    pub fn new(code: Code) -> Self {
        Self { code, remark: None, header: Box::new(()), body: Bytes::new() }
    }

    /// Creates an empty response with the status [`Code::SUCCESS`].
    #[must_use]
    #[doc(alias = "ok")]
    pub fn success() -> Self {
        Self::new(Code::SUCCESS)
    }

    /// Creates the [`Code::REQUEST_CODE_NOT_SUPPORTED`] response to a request with an unknown `code`.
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
