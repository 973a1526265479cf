//! Running the `rmq` of this build.

use std::process::Command;

use rocketmq_tests::rmq::program;

/// The program, without settings from the environment.
pub(crate) fn command() -> Command {
    let mut command = Command::new(program());
    command.env_clear();
    command
}

/// Runs a command, and prints its output. Returns its exit code, and the words of that output on one line.
pub(crate) async fn words(line: &str) -> (Option<i32>, String) {
    words_of(command().into(), line).await
}

/// Like [`words`], for a `command` that has variables of its own.
pub(crate) async fn words_of(mut command: tokio::process::Command, line: &str) -> (Option<i32>, String) {
    let output = command.args(line.split(' ')).output().await.expect("rmq is built");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("$ rmq {line}\n{text}");
    (output.status.code(), Vec::from_iter(text.split_whitespace()).join(" "))
}
