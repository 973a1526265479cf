//! Apache's `mqadmin`, in one process for many commands.

use std::{fs, net::SocketAddr, process::Stdio, time::Duration};

use rocketmq_tests::apache::java_arguments;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::{Instant, sleep, timeout},
};

use crate::{pop::basics::PATIENCE, support::setup::RESTART};

/// Runs `MqAdmin.java`, which ends with its input.
pub(crate) struct MqAdmin {
    pub(crate) version: &'static str,
    java: Child,
    output: Lines<BufReader<ChildStdout>>,
    /// Commands write files to their working directory.
    home: TempDir,
}

impl MqAdmin {
    pub(crate) fn start(version: &'static str, namesrv: SocketAddr) -> Self {
        let home = TempDir::new().expect("a temporary folder");
        let program =
            java_arguments(version, "MqAdmin", home.path()).unwrap_or_else(|error| panic!("{error}"));
        let mut java = Command::new("java");
        java.args(program);
        java.arg(namesrv.to_string()).current_dir(&home).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut java = java.kill_on_drop(true).spawn().expect("Java is installed");
        let output = BufReader::new(java.stdout.take().expect("a pipe")).lines();
        Self { version, java, output, home }
    }

    /// Gives the following commands these credentials.
    pub(crate) fn sign_as(&self, user: &str, password: &str) {
        let file = self.home.path().join("conf/tools.yml");
        fs::write(file, format!("accessKey: {user}\nsecretKey: {password}\n")).expect("a temporary folder");
    }

    /// Runs a command. Returns its output, with one blank between the words of a line.
    pub(crate) async fn run(&mut self, command: &[&str]) -> String {
        let input = self.java.stdin.as_mut().expect("a pipe");
        input.write_all((command.join("\t") + "\n").as_bytes()).await.expect("it runs");
        let mut printed = String::new();
        loop {
            match timeout(RESTART, self.output.next_line()).await {
                Ok(Ok(Some(line))) if line == "end" => return printed,
                Ok(Ok(Some(line))) => printed += &(Vec::from_iter(line.split_whitespace()).join(" ") + "\n"),
                ended => panic!("{command:?}: {ended:?} after {printed}"),
            }
        }
    }

    /// Repeats a command until its output has all of `expected`.
    pub(crate) async fn shows(&mut self, command: &[&str], expected: &[&str]) -> String {
        let began = Instant::now();
        loop {
            let printed = self.run(command).await;
            let Some(missing) = expected.iter().find(|text| !printed.contains(*text)) else { return printed };
            assert!(
                began.elapsed() < PATIENCE,
                "{command:?} of {} lacks {missing:?}:\n{printed}",
                self.version
            );
            sleep(Duration::from_millis(200)).await;
        }
    }
}
