//! The checks that both encodings of headers share.

use bytes::{BufMut, Bytes, BytesMut};
use rocketmq_transport::{
    Code, Command, EncodeOptions, Fields, FrameError, FrameLimits, Header, HeaderEncoding, Opaque, Response,
    decode_frame,
};

use crate::assert_one_short_line;

/// The content of a header. Missing texts are empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PlainHeader {
    pub(crate) code: i32,
    pub(crate) version: i32,
    pub(crate) opaque: i32,
    pub(crate) flag: i32,
    pub(crate) remark: String,
    pub(crate) fields: Vec<(String, String)>,
}

impl PlainHeader {
    /// Decodes a header with our parser. A valid one must survive both encoders.
    pub(crate) fn decode(encoding: u8, header: &[u8]) -> Result<Self, FrameError> {
        let mut frame = BytesMut::new();
        frame.put_u32(4 + header.len() as u32);
        frame.put_u32(u32::from(encoding) << 24 | header.len() as u32);
        frame.put_slice(header);
        let command = decode_frame(&mut frame, &FrameLimits::default())
            .inspect_err(|error| assert_one_short_line(&error.to_string()))?
            .expect("a whole frame");
        assert_one_short_line(&format!("{command:?}"));
        assert_ne!(command.language().as_deref(), Some(""));
        let header = Self::of(&command);
        for (name, _) in header.fields.iter().take(4) {
            let last = header.fields.iter().rfind(|(other, _)| other == name).map(|(_, value)| &**value);
            assert_eq!(command.field(name).as_deref(), last.filter(|value| !value.is_empty()));
        }
        // The encoders write no other headers.
        let mut sent = Self { flag: 1, version: (header.version as i16).into(), ..header.clone() };
        sent.fields.retain(|(name, value)| !name.is_empty() && !value.is_empty());
        for encoding in [HeaderEncoding::Json, HeaderEncoding::Binary] {
            assert_eq!(Self::of(&sent.to_response(encoding)), sent);
        }
        Ok(header)
    }

    /// The response with this header, as a client receives it.
    pub(crate) fn to_response(&self, encoding: HeaderEncoding) -> Command {
        let (remark, header) = (Some(self.remark.clone().into()), Box::new(self.clone()));
        let response = Response { code: Code(self.code), remark, header, body: Bytes::new() };
        let (options, limits) =
            (EncodeOptions { encoding, version: self.version as i16 }, FrameLimits::default());
        let frame =
            response.encode(Opaque(self.opaque), options, &limits).expect("a header within the limits");
        decode_frame(&mut frame[..].into(), &limits).expect("a valid frame").expect("a whole frame")
    }

    fn of(command: &Command) -> Self {
        Self {
            code: command.code().0,
            version: command.version(),
            opaque: command.opaque().0,
            flag: command.flag(),
            remark: command.remark().unwrap_or_default().into(),
            fields: command.fields().map(|(name, value)| (name.into(), value.into())).collect(),
        }
    }
}

impl Header for PlainHeader {
    fn write(&self, fields: &mut Fields<'_>) {
        for (name, value) in &self.fields {
            match value.parse::<i64>() {
                Ok(number) if number.to_string() == *value => fields.int(name, number),
                _ => fields.str(name, value),
            }
        }
    }
}
