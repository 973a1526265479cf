//! Java's dialect of JSON, whose names may be numbers and objects.

use std::borrow::Cow;

use rocketmq_transport::normalize_json;

use crate::{
    assert_one_short_line, json_header,
    reference_json::{MAX_DEPTH, Node},
};

/// Exactly the dialect is accepted. The result is standard JSON with the same content, and is copied only if
/// it differs.
pub fn check(input: &[u8]) {
    match (normalize_json(input), Node::parse(input).filter(|node| node.depth() <= MAX_DEPTH)) {
        (Ok(output), Some(before)) => {
            assert_eq!(matches!(output, Cow::Borrowed(same) if same == input), before.is_standard());
            assert_same(&before, &Node::parse(&output).filter(Node::is_standard).expect("standard JSON"));
        }
        (Err(error), None) => {
            assert!(error.position() <= input.len());
            assert_eq!(error.found(), input.get(error.position()).copied());
            assert_one_short_line(&error.to_string());
        }
        (ours, _) => panic!("the reference disagrees with {ours:?}"),
    }
}

fn assert_same(before: &Node<'_>, after: &Node<'_>) {
    assert_eq!((&before.raw[..1], before.children.len()), (&after.raw[..1], after.children.len()));
    assert!(!before.is_scalar() || before.raw == after.raw);
    for (index, (old, new)) in before.children.iter().zip(&after.children).enumerate() {
        if before.members().is_some() && index % 2 == 0 {
            assert_eq!(old.text(), new.text());
        } else {
            assert_same(old, new);
        }
    }
}

/// A route, a table of offsets, the deepest nesting, and the headers.
pub fn seeds() -> Vec<Vec<u8>> {
    let bodies = [
        r#"{"brokerDatas":[{"brokerAddrs":{0:"10.0.0.1:10911",1:"{0:"},"brokerName":"a"}],"queueDatas":[]}"#,
        r#"{"consumeTps":0.5,"offsetTable":{{"brokerName":"a","queueId":0,"topic":"T"}:{"brokerOffset":5}}}"#,
        &format!("{}{{{{}}:0}}{}", "[".repeat(MAX_DEPTH - 3), "]".repeat(MAX_DEPTH - 3)),
    ];
    bodies.into_iter().map(Vec::from).chain(json_header::seeds()).collect()
}
