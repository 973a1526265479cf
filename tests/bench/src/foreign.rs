//! Clients of other projects. Those that cannot be built here are left out.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use rocketmq_tests::apache::java_program;

use crate::{Result, program::ClientProgram};

/// The published rocketmq-transport 1.0.0.
pub(crate) fn transport() -> Option<ClientProgram> {
    built("rocketmq-transport 1.0.0", published("published", "transport"))
}

/// The same over TLS, followed by the same in plain text.
pub(crate) fn tls_transports() -> impl Iterator<Item = ClientProgram> {
    let encrypted = built("rocketmq-transport 1.0.0 over TLS", published(PUBLISHED_TLS, "tls-transport"));
    [encrypted, transport()].into_iter().flatten()
}

pub(crate) fn producers() -> impl Iterator<Item = ClientProgram> {
    let clients = [
        built("Apache's Java client", java("java", "producer")),
        built("Apache's Go client", go("producer")),
        built("rocketmq-client-rust 1.0.0", published("published-producer", "producer")),
    ];
    clients.into_iter().flatten()
}

/// The Java producer without and with automatic batches.
pub(crate) fn batching_producers() -> impl Iterator<Item = ClientProgram> {
    let clients = [
        built("Apache's Java client", java("java", "producer")),
        built("Apache's Java client with batches", java(JAVA_BATCHES, "batching-producer")),
    ];
    clients.into_iter().flatten()
}

/// The Java producer that compresses its messages.
pub(crate) fn compressing_producer() -> Option<ClientProgram> {
    built("Apache's Java client with compression", java("java", "compressing-producer"))
}

/// The Java producer of transactions.
pub(crate) fn transactions() -> Option<ClientProgram> {
    built("Apache's Java client with transactions", java("java", "transactions"))
}

pub(crate) fn consumers() -> impl Iterator<Item = ClientProgram> {
    let clients = [
        built("Apache's Java client", java("java", "consumer")),
        built("Apache's Java client in POP mode", java(JAVA_POP, "pop-consumer")),
        built("Apache's Go client", go("consumer")),
    ];
    clients.into_iter().flatten()
}

/// Java's members of consumer groups.
pub(crate) fn members() -> Result<ClientProgram> {
    java_class("java", "BenchMembers", None)
}

/// Apache's `mqadmin`, without its shell script.
pub(crate) fn mqadmin() -> Result<ClientProgram> {
    let home = output().join("mqadmin");
    let mut arguments = java_program("5.5.0", &sources().join("../java/MqAdmin.java"), &home)?;
    // Apache's own main class takes the place of that of the tests.
    arguments.pop();
    arguments.push(format!("-Drocketmq.home.dir={}", home.display()));
    arguments.push("org.apache.rocketmq.tools.command.MQAdminStartup".to_owned());
    Ok(ClientProgram::new("mqadmin", "java", &Vec::from_iter(arguments.iter().map(String::as_str))))
}

fn built(client: &str, program: Result<ClientProgram>) -> Option<ClientProgram> {
    program.inspect_err(|error| eprintln!("bench: {client} is not measured: {error}")).ok()
}

fn published(name: &str, client: &str) -> Result<ClientProgram> {
    let mut cargo = Command::new("cargo");
    cargo.args(["build", "--release", "--locked", "--quiet"]).env_remove("CARGO_TARGET_DIR");
    build(cargo.current_dir(sources().join("published")))?;
    let program = output().join("published/release/rocketmq-bench-published");
    Ok(ClientProgram::new(name, program, &[client]))
}

fn java(name: &str, role: &str) -> Result<ClientProgram> {
    java_class(name, "BenchClient", Some(role))
}

fn java_class(name: &str, class: &str, role: Option<&str>) -> Result<ClientProgram> {
    let folder = output().join("java");
    fs::create_dir_all(&folder)?;
    let arguments = java_program("5.5.0", &sources().join(format!("java/{class}.java")), &folder)?;
    let arguments = Vec::from_iter(arguments.iter().map(String::as_str).chain(role));
    let mut client = ClientProgram::new(name, "java", &arguments);
    // The client warms up until its code is compiled.
    client.overhead = Duration::from_secs(20);
    Ok(client)
}

fn go(role: &str) -> Result<ClientProgram> {
    let program = output().join("go-client");
    let mut go = Command::new("go");
    build(go.args(["build", "-mod=readonly", "-o"]).arg(&program).current_dir(sources().join("go")))?;
    Ok(ClientProgram::new("go", program, &[role]))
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

/// The folder of everything that is built here.
fn output() -> PathBuf {
    sources().join("../../target/bench")
}

pub(crate) const PUBLISHED_TLS: &str = "published-tls";
/// The Java client when the broker distributes the messages, as it does for [`Consumer`](rocketmq_client::Consumer).
pub(crate) const JAVA_POP: &str = "java-pop";
/// The Java client with its `autoBatch`.
pub(crate) const JAVA_BATCHES: &str = "java-batches";
