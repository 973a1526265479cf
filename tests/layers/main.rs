//! The layer check: a file uses only files of lower layers, in the order that
//! `docs/maintainers/architecture.md` gives.

mod imports;
mod order;

use std::{collections::BTreeMap, fs, io, path::Path};

use imports::Sources;
use order::violations;

#[test]
#[ignore = "long: tests/run has it"]
fn every_file_uses_only_lower_layers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let document = fs::read_to_string(root.join("docs/maintainers/architecture.md")).unwrap();
    let (_, text) = document.split_once("## What uses what").expect("the heading of the order");
    let blocks = text.split("\n```text ").skip(1);
    let orders: BTreeMap<_, _> =
        blocks.filter_map(|block| block.split("\n```").next()?.split_once('\n')).collect();
    for folder in ["rocketmq-client/src", "rocketmq-client/src/bin/rmq", "rocketmq-transport/src"] {
        assert!(orders.contains_key(folder), "{folder} has no order in docs/maintainers/architecture.md");
    }
    for (folder, order) in orders {
        let mut sources = Sources::new();
        add_folder(&mut sources, "crate", &root.join(folder)).unwrap();
        let violations = violations(order, &sources);
        assert!(violations.is_empty(), "in {folder}:\n{}", violations.join("\n"));
    }
}

fn add_folder(sources: &mut Sources, module: &str, folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let module = match path.file_stem().and_then(|name| name.to_str()).expect("a name in UTF-8") {
            "lib" | "main" => module.to_owned(),
            name => format!("{module}::{name}"),
        };
        if path.is_dir() {
            add_folder(sources, &module, &path)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.insert(module, fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

const ALLOWED: &[(&str, &str)] = &[
    ("crate", "mod a; mod b; mod c; pub use a::*;"),
    ("crate::a", "use std::fmt; use crate::{b::{self, Item}, c as low}; fn f() { low::g(b::X) }"),
    ("crate::b", "mod x; mod y; use self::x::X; fn f() { y::f() } #[cfg(test)] mod tests;"),
    ("crate::b::x", "use super::{super::c::g, y::Y}; pub(in crate::b) struct X;"),
    ("crate::b::y", "#[cfg(all(test, unix))] mod tests { use crate::a; }"),
    ("crate::b::tests", "use super::*; use crate::a;"),
    ("crate::c", "macro_rules! m { () => { crate::a::f() } }"),
];

const FORBIDDEN: &[(&str, &str)] = &[
    ("crate", "mod a; mod b; mod c; mod d;"),
    ("crate::a", "mod x; mod y; mod z; mod alone; use crate::*;"),
    ("crate::a::x", "use super::{alone::X, y::Y};\nfn f() -> crate::Item { assert!(super::g(1)) }"),
    ("crate::a::y", "use super::{x as other, z}; fn f() { other::g::<crate::a::x::T>() }"),
    ("crate::a::z", ""),
    ("crate::a::alone", ""),
    ("crate::b", "mod inner { use super::super::c::{self, Item}; }"),
    ("crate::c", "use crate::{a::x::f, d};"),
    ("crate::d", ""),
];

#[test]
fn each_rule_can_be_kept_and_violated() {
    let check = |order, files: &[(&str, &str)]| {
        violations(order, &files.iter().map(|(module, text)| ((*module).into(), (*text).into())).collect())
    };
    assert_eq!(check("a # the first\nb/*\n\nc", ALLOWED), [""; 0]);
    let expected = [
        "crate::d is not in the order",
        "crate::e is in the order and has no file",
        "a.rs:1: crate is imported through the root of the crate, not from the module that defines it",
        "b.rs:1: crate::c is in the same layer",
        "b.rs:1: crate::c::Item is in the same layer",
        "c.rs:1: crate::a::x::f is in a higher layer",
        "a/x.rs:2: crate::Item is imported through the root of the crate, not from the module that defines it",
        "a/x.rs:2: crate::a::g is in the front file of this file's folder",
        "a/x.rs:1: crate::a::y::Y is part of a circle",
        "a/y.rs:1: crate::a::x is part of a circle",
        "a/y.rs:1: crate::a::x::g is part of a circle",
        "a/y.rs:1: crate::a::x::T is part of a circle",
    ];
    assert_eq!(check("a\nb, c\ne", FORBIDDEN), expected);
}
