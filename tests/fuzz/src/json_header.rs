//! Differential fuzzing of the JSON header parser against `serde_json`.

use crate::{
    golden,
    header::PlainHeader,
    reference_json::{MAX_DEPTH, Node},
};

/// Both parsers accept the same headers, and read the same values from them. Ours may refuse deep nesting.
pub fn check(input: &[u8]) {
    let (ours, node) = (PlainHeader::decode(JSON, input).ok(), Node::parse(input));
    if ours.is_some() || node.as_ref().is_none_or(|node| node.depth() <= MAX_DEPTH) {
        assert_eq!(ours, node.as_ref().and_then(reference));
    }
}

fn reference(node: &Node<'_>) -> Option<PlainHeader> {
    let (mut header, mut has_opaque) = (PlainHeader::default(), false);
    let text = |value: &Node<'_>| value.is_scalar().then(|| value.text());
    for [name, value] in node.members()? {
        let is_null = value.raw == "null";
        let int = || if is_null { Some(0) } else { value.raw.parse().ok() };
        match &*name.text() {
            "code" => header.code = int()?,
            "version" => header.version = int()?,
            "opaque" => (header.opaque, has_opaque) = (int()?, !is_null),
            "flag" => header.flag = int()?,
            "remark" => header.remark = text(value)?,
            "language" if !value.is_scalar() => return None,
            "extFields" if is_null => header.fields.clear(),
            "extFields" => {
                let fields = value.members()?.iter().map(|[name, value]| Some((name.text(), text(value)?)));
                header.fields = fields.collect::<Option<_>>()?;
            }
            _ => {}
        }
    }
    (has_opaque || header.flag & 1 == 0).then_some(header)
}

/// The golden headers, and one with the forms that they lack.
pub fn seeds() -> Vec<Vec<u8>> {
    let rare = r#"{ "c\u006fde" : -0, "flag":null, "extFields":null, "x":[{0:1.5e-3}], "language":9,
        "remark":"\ud83d\ude80\ud83d\/\b\f", "extFields":{"a":true,1:null,{"b":false}:2}}"#;
    golden::headers(JSON).into_iter().chain([rare.into()]).collect()
}

const JSON: u8 = 0;
