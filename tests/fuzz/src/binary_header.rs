//! Differential fuzzing of the binary header parser against a parser without fast paths.

use bytes::Buf;

use crate::{golden, header::PlainHeader};

/// Both parsers accept the same headers, and read the same values from them.
pub fn check(input: &[u8]) {
    assert_eq!(PlainHeader::decode(BINARY, input).ok(), reference(input));
}

fn reference(mut rest: &[u8]) -> Option<PlainHeader> {
    let (code, _language) = (rest.try_get_i16().ok()?.into(), rest.try_get_u8().ok()?);
    let version = rest.try_get_i16().ok()?.into();
    let (opaque, flag) = (rest.try_get_i32().ok()?, rest.try_get_i32().ok()?);
    let remark = text(&mut rest, 4)?;
    if rest.try_get_i32().ok()?.max(0) as usize != rest.len() {
        return None;
    }
    let mut fields = Vec::new();
    while !rest.is_empty() {
        fields.push((text(&mut rest, 2)?, text(&mut rest, 4)?));
    }
    Some(PlainHeader { code, version, opaque, flag, remark, fields })
}

fn text(rest: &mut &[u8], length_bytes: usize) -> Option<String> {
    let length = usize::try_from(rest.try_get_int(length_bytes).ok()?).ok()?;
    String::from_utf8(rest.split_off(..length)?.to_vec()).ok()
}

/// The golden headers.
pub fn seeds() -> Vec<Vec<u8>> {
    golden::headers(BINARY)
}

const BINARY: u8 = 1;
