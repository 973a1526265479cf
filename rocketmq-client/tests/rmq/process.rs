//! Running the program.

use std::{
    ffi::OsStr,
    fs,
    process::{Output, Stdio},
    time::Duration,
};

use serde_json::Value;
use tokio::{
    io::{AsyncBufRead, AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStderr, ChildStdin, ChildStdout, Command},
    time::{sleep, timeout},
};

/// The limit for what must succeed. It is enough for a starved process, and shorter than a queue lock lasts.
pub(crate) const PATIENCE: Duration = Duration::from_secs(45);
/// The timeout in milliseconds of a request that gets no response. The steps before it must succeed within
/// this time.
pub(crate) const EXPIRY_MS: u64 = 5_000;

/// The output and the exit code of a process that has ended.
#[derive(Debug)]
pub(crate) struct ProcessOutput {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl ProcessOutput {
    /// The lines of a JSON report: the sends in the order of the input, and the summary.
    pub(crate) fn events(&self) -> (Vec<Value>, Value) {
        let line = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let mut events: Vec<Value> = self.out.lines().map(line).collect();
        let summary = events.pop().unwrap_or_else(|| panic!("no summary: {self:?}"));
        assert_eq!(summary["event"], "summary");
        assert!(events.iter().all(|event| event["event"] == "send"));
        events.sort_by_key(|event| event["seq"].as_u64());
        (events, summary)
    }
}

impl From<Output> for ProcessOutput {
    fn from(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("the program writes UTF-8");
        Self { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }
}

/// As [`command_as_typed`], with [`PATIENCE`] in place of a default timeout, which a starved process can
/// miss.
pub(crate) fn command(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let args: Vec<_> = args.into_iter().collect();
    let name = args.iter().filter_map(|arg| arg.as_ref().to_str()).find(|word| !is_global_option(word));
    let is_set = args.iter().any(|arg| arg.as_ref() == "--timeout" || arg.as_ref() == "--help");
    let mut command = command_as_typed(&args);
    if !is_set && name.is_some_and(|name| !WITHOUT_TIMEOUT.contains(&name)) {
        command.args(["--timeout", &PATIENCE.as_millis().to_string()]);
    }
    command
}

/// The program with these arguments, without the environment variables that it reads. It is killed if the
/// test ends first.
pub(crate) fn command_as_typed(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rmq"));
    command.args(args).kill_on_drop(true);
    for variable in ["NAMESRV_ADDR", "RMQ_SECRET_KEY", "RMQ_SOCKS5_PASSWORD", "RUST_LOG"] {
        command.env_remove(variable);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the program to its end, with the words of `line` as arguments.
pub(crate) async fn rmq(line: &str) -> ProcessOutput {
    command(line.split_whitespace()).output().await.expect("the program starts").into()
}

/// As [`rmq`], with `input` on standard input.
pub(crate) async fn rmq_with_input(line: &str, input: &[u8]) -> ProcessOutput {
    let mut child =
        command(line.split_whitespace()).stdin(Stdio::piped()).spawn().expect("the program starts");
    let mut stdin = child.stdin.take().expect("it is piped");
    let write = async {
        stdin.write_all(input).await.expect("the program reads");
        drop(stdin);
    };
    let (output, ()) = tokio::join!(child.wait_with_output(), write);
    output.expect("the program ends").into()
}

/// The program while it runs.
pub(crate) struct RunningProcess {
    child: Child,
    pub(crate) stdin: ChildStdin,
    pub(crate) out: Lines<BufReader<ChildStdout>>,
    pub(crate) err: Lines<BufReader<ChildStderr>>,
}

impl RunningProcess {
    pub(crate) fn start(line: &str) -> Self {
        let mut child =
            command(line.split_whitespace()).stdin(Stdio::piped()).spawn().expect("the program starts");
        let stdin = child.stdin.take().expect("it is piped");
        let out = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let err = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        Self { child, stdin, out, err }
    }

    /// Sends a signal by its name, with the shell's own `kill`.
    pub(crate) async fn signal(&self, name: &str) {
        let id = self.child.id().expect("the program still runs");
        let sent = Command::new("sh").args(["-c", &format!("kill -{name} {id}")]).status().await;
        assert!(sent.expect("a shell starts").success());
    }

    /// The most memory that the program has used so far. Needs `/proc`.
    pub(crate) fn peak_kib(&self) -> u64 {
        peak_kib(&self.child)
    }

    /// The next line on standard output as JSON.
    pub(crate) async fn event(&mut self) -> Value {
        let line = line_of(&mut self.out).await.expect("one more line");
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"))
    }

    /// Reads standard error up to a line that contains `text`.
    pub(crate) async fn wait_for_stderr(&mut self, text: &str) {
        while !line_of(&mut self.err).await.expect("one more line").contains(text) {}
    }

    /// Waits for the end. Returns the exit code and the rest of standard error.
    pub(crate) async fn end(mut self) -> (Option<i32>, String) {
        drop(self.stdin);
        let mut rest = String::new();
        while let Some(line) = line_of(&mut self.err).await {
            rest += &line;
        }
        (self.child.wait().await.expect("the program ends").code(), rest)
    }
}

/// The most memory that a running process has used so far. Needs `/proc`.
pub(crate) fn peak_kib(process: &Child) -> u64 {
    let id = process.id().expect("the program still runs");
    let status = fs::read_to_string(format!("/proc/{id}/status")).expect("Linux");
    let peak = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    peak.and_then(|peak| peak.parse().ok()).expect("a number")
}

/// Waits for a condition that has no event to await.
pub(crate) async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, wait).await.expect("the condition is met");
}

/// Whether `word` is an option that can precede the name of a command, or its value.
fn is_global_option(word: &str) -> bool {
    word.starts_with('-') || ["text", "json"].contains(&word)
}

async fn line_of(lines: &mut Lines<impl AsyncBufRead + Unpin>) -> Option<String> {
    lines.next_line().await.expect("the program writes UTF-8")
}

const WITHOUT_TIMEOUT: [&str; 5] = ["broker", "completions", "consume", "explain", "id"];
