//! Locates the `rmq` binary for this package's suites.
//!
//! Cargo builds a program only for the tests of its own package. So after `cargo test --test client`, the
//! `rmq` in the target folder can be missing or outdated.

use std::{env, path::Path, process::Command, sync::LazyLock};

use serde_json::Value;

/// The path of an `rmq` that is built from the current source, or the path in the variable `RMQ_UNDER_TEST`.
///
/// The first call runs cargo, which has nothing to rebuild after a plain `cargo test`. Panics if the build
/// fails.
pub fn program() -> &'static str {
    static PROGRAM: LazyLock<String> =
        LazyLock::new(|| env::var("RMQ_UNDER_TEST").unwrap_or_else(|_| build()));
    &PROGRAM
}

fn build() -> String {
    let mut cargo = Command::new(env!("CARGO"));
    // `cargo build` would compile all crates again, with other features and another profile.
    cargo.args(["test", "--no-run", "--test", "rmq", "--message-format", "json-render-diagnostics"]);
    cargo.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the root of the workspace"));
    for (name, _) in env::vars_os() {
        // Cargo has set these for the running test. The build script of ring would run again if it saw them.
        if name
            .to_str()
            .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
        {
            cargo.env_remove(name);
        }
    }
    let output = cargo.output().expect("cargo starts");
    assert!(output.status.success(), "rmq cannot be built: {}", String::from_utf8_lossy(&output.stderr));
    let mut messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>().flatten();
    let built = messages.find(|it| it["target"]["name"] == "rmq" && it["target"]["kind"][0] == "bin");
    built.as_ref().and_then(|it| it["executable"].as_str()).expect("cargo names the program").to_owned()
}
