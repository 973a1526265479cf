//! Clients of other projects. Those that cannot be built here are left out.

use std::{
    cell::{OnceCell, RefCell},
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use rocketmq_tests::apache::java_program;

use crate::{Result, jvm, program::ClientProgram};

/// Builds each program when a client first needs it.
#[derive(Default)]
pub(crate) struct Foreign {
    java: OnceCell<Option<ClientProgram>>,
    go: OnceCell<Option<PathBuf>>,
    published: OnceCell<Option<PathBuf>>,
    failed_builds: RefCell<Vec<&'static str>>,
}

impl Foreign {
    /// Java's client appears in plans, but cannot run.
    #[cfg(test)]
    pub(crate) fn with_unbuilt_java() -> Self {
        Self { java: Some(ClientProgram::new("java", "java", &[])).into(), ..Self::java_only() }
    }

    pub(crate) fn java_only() -> Self {
        Self { go: None.into(), ..Self::without_published() }
    }

    pub(crate) fn without_published() -> Self {
        Self { published: None.into(), ..Self::default() }
    }

    /// Apache's Java client. Roles with the same name share a JVM.
    pub(crate) fn java(&self, name: &str, role: &'static str) -> Option<ClientProgram> {
        let mut program = self
            .java
            .get_or_init(|| self.built("Apache's Java client", || java("BenchClient", &jvm::OPTIONS)))
            .clone()?;
        (program.name, program.java_role) = (name.to_owned(), Some(role));
        Some(program)
    }

    pub(crate) fn go(&self, role: &str) -> Option<ClientProgram> {
        let path = self.go.get_or_init(|| self.built("Apache's Go client", go)).as_ref()?;
        Some(ClientProgram::new("go", path, &[role]))
    }

    /// A client of rocketmq-transport or rocketmq-client-rust 1.0.0.
    pub(crate) fn published(&self, name: &str, role: &str) -> Option<ClientProgram> {
        let path = self.published.get_or_init(|| self.built("the published crates", published)).as_ref()?;
        Some(ClientProgram::new(name, path, &[role]))
    }

    /// The clients that were needed and could not be built.
    pub(crate) fn failed_builds(self) -> Vec<&'static str> {
        self.failed_builds.into_inner()
    }

    fn built<T>(&self, client: &'static str, build: impl FnOnce() -> Result<T>) -> Option<T> {
        eprintln!("bench: building {client}");
        let leave_out = |error: &_| {
            eprintln!("bench: leaving out {client}: {error}");
            self.failed_builds.borrow_mut().push(client);
        };
        build().inspect_err(leave_out).ok()
    }
}

/// Java's members of consumer groups.
pub(crate) fn members() -> Result<ClientProgram> {
    java("BenchMembers", &jvm::OPTIONS)
}

/// Java's consumer in the grid.
pub(crate) fn grid_row() -> Result<ClientProgram> {
    java("BenchGridRow", &jvm::OPTIONS)
}

/// Apache's mqadmin.
pub(crate) fn admin() -> Result<ClientProgram> {
    java("BenchAdmin", &[])
}

/// Java's producer in the failure scenarios.
pub(crate) fn sender() -> Result<ClientProgram> {
    // At these low rates the optimizing compiler would work for minutes, and take the processors from the
    // sends.
    java("BenchSender", &["-XX:TieredStopAtLevel=1"])
}

fn published() -> Result<PathBuf> {
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--release", "--locked", "--quiet"]).env_remove("CARGO_TARGET_DIR");
    build(cargo.current_dir(sources().join("published")))?;
    Ok(output().join("published/release/rocketmq-bench-published"))
}

fn java(class: &str, options: &[&str]) -> Result<ClientProgram> {
    let folder = output().join("java");
    fs::create_dir_all(&folder)?;
    let [main, clocks] = [class, "Clocks"].map(|class| sources().join(format!("java/{class}.java")));
    let arguments = java_program("5.5.0", &main, &[&clocks], &folder)?;
    let arguments = options.iter().copied().chain(arguments.iter().map(String::as_str));
    Ok(ClientProgram::new("java", "java", &Vec::from_iter(arguments)))
}

fn go() -> Result<PathBuf> {
    let program = output().join("go-client");
    let mut go = Command::new("go");
    build(go.args(["build", "-mod=readonly", "-o"]).arg(&program).current_dir(sources().join("go")))?;
    Ok(program)
}

fn build(command: &mut Command) -> Result<()> {
    let status = command.stdin(Stdio::null()).status();
    let status = status.map_err(|error| format!("{}: {error}", command.get_program().display()))?;
    if status.success() { Ok(()) } else { Err(format!("the build ended with {status}").into()) }
}

/// The folder of this package.
fn sources() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The folder of the project.
pub(crate) fn root() -> PathBuf {
    sources().join("../..")
}

/// The folder of everything that is built or measured here.
pub(crate) fn output() -> PathBuf {
    root().join("target/bench")
}

/// The Java client when the broker distributes the messages, as it does for
/// [`PopConsumer`](rocketmq_client::PopConsumer).
pub(crate) const JAVA_POP: &str = "java-pop";
/// The Java client with its `autoBatch`.
pub(crate) const JAVA_BATCHES: &str = "java-batches";
