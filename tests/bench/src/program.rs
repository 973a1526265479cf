//! The processes that the benchmark starts: servers and clients.

use std::{
    env,
    io::{BufRead, BufReader},
    net::SocketAddr,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use serde_json::Value;

use crate::{ClientOptions, Measurement, Result, process::ClientProcess, server::Backend};

/// A running server. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct ServerProcess {
    process: Child,
    /// The address of the server, or those of the name server and of the broker.
    pub(crate) addresses: Vec<SocketAddr>,
}

impl ServerProcess {
    /// Starts a server and waits until it is ready.
    pub(crate) fn start(backend: Backend) -> Result<Self> {
        let name = format!("{backend:?}").to_lowercase();
        let mut command = Command::new(own_path());
        let mut process =
            command.args(["serve", &name]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = process.stdout.take().ok_or("no output")?;
        let mut server = Self { process, addresses: Vec::new() };
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        server.addresses = line.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
        if server.addresses.is_empty() {
            Err(format!("the {name} server did not start").into())
        } else {
            Ok(server)
        }
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        // Nothing depends on how it ended.
        _ = self.process.wait();
    }
}

/// A client in a program of its own. It takes [`ClientOptions`] and prints a [`Measurement`].
#[derive(Clone, Debug)]
pub(crate) struct ClientProgram {
    pub(crate) name: String,
    path: PathBuf,
    /// The arguments before the options.
    arguments: Vec<String>,
    /// The role of a Java client. Its JVM reads the role and the options of each run from standard input.
    pub(crate) java_role: Option<&'static str>,
}

impl ClientProgram {
    pub(crate) fn new(name: &str, path: impl Into<PathBuf>, arguments: &[&str]) -> Self {
        let arguments = arguments.iter().map(|&argument| argument.to_owned()).collect();
        Self { name: name.to_owned(), path: path.into(), arguments, java_role: None }
    }

    /// A client of this program by its name.
    pub(crate) fn find(name: &str) -> Self {
        Self::new(name, own_path(), &["client", name])
    }

    /// The same client in the program that counts allocations and writes.
    pub(crate) fn counting(name: &str) -> Self {
        Self { path: own_path().with_file_name("bench-counting"), ..Self::find(name) }
    }

    /// Our members of consumer groups, which take commands instead of options.
    pub(crate) fn members() -> Self {
        Self::new("ours", own_path(), &["members"])
    }

    pub(crate) fn grid_row() -> Self {
        Self::new("ours", own_path(), &["grid-row"])
    }

    pub(crate) fn sender() -> Self {
        Self::new("ours", own_path(), &["sender"])
    }

    pub(crate) fn with_first_argument(mut self, argument: &str) -> Self {
        self.arguments.insert(0, argument.to_owned());
        self
    }

    /// The same program, started by another with these arguments.
    pub(crate) fn started_by(&self, program: &str, mut arguments: Vec<String>) -> Self {
        arguments.push(self.path.display().to_string());
        arguments.extend_from_slice(&self.arguments);
        Self { path: program.into(), arguments, ..self.clone() }
    }

    /// The command that starts the program, without options.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.args(&self.arguments);
        command
    }

    /// Runs the client to its end.
    pub(crate) fn run(&self, options: &ClientOptions) -> Result<Measurement> {
        ClientProcess::run(self.command().args(option_words(options)?))
    }
}

/// The options as on a command line.
pub(crate) fn option_words(options: &ClientOptions) -> Result<Vec<String>> {
    let Value::Object(options) = serde_json::to_value(options)? else { return Err("no options".into()) };
    let words = options.iter().filter(|(_, value)| !value.is_null()).flat_map(|(name, value)| {
        [format!("--{name}"), value.as_str().map_or_else(|| value.to_string(), str::to_owned)]
    });
    Ok(words.collect())
}

/// The command line, which must be in the folder of this program.
pub(crate) fn rmq_path() -> PathBuf {
    own_path().with_file_name("rmq")
}

fn own_path() -> PathBuf {
    env::current_exe().expect("the path of a running program")
}
