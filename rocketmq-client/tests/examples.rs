//! Runs every example. Each has to end by itself, with success. The service has tests of its own.

#[cfg(all(unix, feature = "serde"))]
#[path = "../examples/service/tests.rs"]
mod service;

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use tokio::{process::Command, time::timeout};

/// The program of an example, which must be newer than its `source`.
fn program(name: &str, source: &Path) -> PathBuf {
    // This test is in `target/debug/build/…`, and `target/debug/examples` has the examples.
    let test = env::current_exe().expect("the path of this test");
    let build = test.ancestors().find(|folder| folder.ends_with("build")).expect("cargo's build folder");
    let program = build.with_file_name("examples").join(format!("{name}{}", env::consts::EXE_SUFFIX));
    let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    assert!(
        modified(&program) >= modified(source),
        "the example {name} was not built. `cargo test` without `--test` builds it, and so does `cargo build --examples`"
    );
    program
}

/// Runs the program of the example whose source is at `source`.
async fn run(source: &Path) {
    let name = source.file_stem().expect("the name of an example").to_string_lossy();
    let mut command = Command::new(program(&name, source));
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(LIMIT, output).await.unwrap_or_else(|_| panic!("{name} still runs after {LIMIT:?}"));
    let output = output.expect("the program starts");
    let [printed, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{name} ended with {}:\n{printed}{errors}", output.status);
}

#[tokio::test]
async fn every_example_ends_with_success() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    let entries = fs::read_dir(folder).expect("the examples").map(|entry| entry.expect("an example").path());
    let sources: Vec<_> = entries.filter(|path| path.extension().is_some_and(|it| it == "rs")).collect();
    assert!(!sources.is_empty());
    // Some have short timeouts, and all at once would starve each other.
    stream::iter(&sources).for_each_concurrent(3, |source| run(source)).await;
}

/// Far more than an example takes on a slow machine.
const LIMIT: Duration = Duration::from_secs(60);
