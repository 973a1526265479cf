//! Encodes whole frames, for scripted peers and tests.

use super::{
    command::{FLAG_ONEWAY, Opaque, Request, Response},
    error::EncodeError,
    head::TYPICAL_HEAD_LEN,
    parts::{CommandParts, EncodeOptions},
    prefix::FrameLimits,
};

impl Request<'_> {
    /// Encodes the request as a whole frame, for scripted peers and tests. It copies the body, which a
    /// [`Transport`](crate::Transport) does not.
    ///
    /// # Errors
    ///
    /// Fails if the frame or its header exceeds its limit, or if the binary encoding cannot represent a field
    /// name.
    ///
    /// # Examples
    ///
    /// ```
    /// use bytes::{Bytes, BytesMut};
    /// use rocketmq_transport::{Code, EncodeOptions, FrameLimits, Opaque, Request, decode_frame};
    ///
    /// let limits = FrameLimits::default();
    /// let request = Request { code: Code(34), header: &(), body: Bytes::from_static(b"{}") };
    /// let frame = request.encode(Opaque(7), EncodeOptions::default(), &limits)?;
    ///
    /// let command = decode_frame(&mut BytesMut::from(&frame[..]), &limits)?.expect("a whole frame");
    /// assert_eq!((command.code(), command.body()), (Code(34), &b"{}"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn encode(
        &self,
        opaque: Opaque,
        options: EncodeOptions,
        limits: &FrameLimits,
    ) -> Result<Vec<u8>, EncodeError> {
        CommandParts::request(self, opaque, options).encode(&self.body, limits)
    }

    /// Encodes the request like [`encode`](Self::encode), as a one-way request.
    ///
    /// # Errors
    ///
    /// Same as [`encode`](Self::encode).
    pub fn encode_oneway(
        &self,
        opaque: Opaque,
        options: EncodeOptions,
        limits: &FrameLimits,
    ) -> Result<Vec<u8>, EncodeError> {
        let parts = CommandParts { flag: FLAG_ONEWAY, ..CommandParts::request(self, opaque, options) };
        parts.encode(&self.body, limits)
    }
}

impl Response {
    /// Encodes the response to the request with `opaque` as a whole frame, for scripted peers and tests.
    ///
    /// # Errors
    ///
    /// Same as [`Request::encode`].
    pub fn encode(
        &self,
        opaque: Opaque,
        options: EncodeOptions,
        limits: &FrameLimits,
    ) -> Result<Vec<u8>, EncodeError> {
        CommandParts::response(self, opaque, options).encode(&self.body, limits)
    }
}

impl CommandParts<'_> {
    /// Encodes the whole frame, without measuring it first.
    fn encode(&self, body: &[u8], limits: &FrameLimits) -> Result<Vec<u8>, EncodeError> {
        let mut frame = Vec::with_capacity(TYPICAL_HEAD_LEN + body.len());
        self.append_head(&mut frame, limits)?;
        frame.extend_from_slice(body);
        Ok(frame)
    }
}
