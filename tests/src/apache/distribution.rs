//! The published jars of a version, and our Java programs, which are compiled once.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use super::{
    cache,
    error::HarnessError,
    jvm,
    process::{run, watched},
    run_folder::RunFolder,
};

/// A version of Apache RocketMQ.
#[derive(Clone, Debug)]
pub(crate) struct Distribution {
    version: String,
    jars: PathBuf,
    programs: PathBuf,
}

impl Distribution {
    /// Returns `version` from the cache, after downloading and compiling missing files.
    pub(crate) fn fetch(version: &str) -> Result<Self, HarnessError> {
        let pom = if WITHOUT_NAME_SERVER.contains(&version) { "broker-pom.xml" } else { "pom.xml" };
        let jars = download(version, pom)?;
        let programs = Vec::from_iter(programs(version).map(|class| source(&format!("{class}.java"))));
        let programs = compile(version, &jars, &Vec::from_iter(programs.iter().map(PathBuf::as_path)))?;
        Ok(Self { version: version.to_owned(), jars, programs })
    }

    /// The distribution whose name server runs with the brokers of this one.
    pub(crate) fn of_name_server(&self) -> Result<Self, HarnessError> {
        if WITHOUT_NAME_SERVER.contains(&&*self.version) { Self::fetch("5.3.3") } else { Ok(self.clone()) }
    }

    /// The class path of the proxy, after downloading missing files.
    pub(crate) fn proxy_class_path(&self) -> Result<String, HarnessError> {
        Ok(format!("{}/*", download(&self.version, "proxy-pom.xml")?.display()))
    }

    /// The class path of the jars and our programs.
    pub(crate) fn class_path(&self) -> String {
        format!("{}:{}/*", self.programs.display(), self.jars.display())
    }

    /// The arguments with which `java` runs our program `class`, and keeps its files in `home`.
    fn launch(&self, class: &str, home: &Path) -> Result<Vec<String>, HarnessError> {
        let machine = jvm::arguments(home, &self.class_path());
        let machine = machine.map_err(HarnessError::io(|| format!("write to {home:?}")))?;
        // Java's client handles broker-initiated requests with one thread per processor. With only two
        // threads, races between those requests would stay hidden.
        Ok(["-Xmx256m", "-XX:ActiveProcessorCount=8"]
            .map(str::to_owned)
            .into_iter()
            .chain(machine)
            .chain(["Launch", class].map(str::to_owned))
            .collect())
    }

    /// The command that runs our program `class` with `arguments`, and keeps its files in `home`.
    pub(crate) fn command(
        &self,
        class: &str,
        home: &Path,
        arguments: &[&str],
    ) -> Result<Command, HarnessError> {
        let mut java = watched("java");
        java.args(self.launch(class, home)?).args(arguments);
        Ok(java)
    }
}

/// Returns the `java` arguments that run the class in the file `source` with the jars of `version`. The class
/// is named after the file, and may use the classes in the `shared` files.
///
/// Java runs with default settings, except that it logs nothing and keeps its files in `home`. Missing files
/// are downloaded and compiled.
///
/// # Errors
///
/// [`HarnessError`] if the download or the compilation fails.
pub fn java_program(
    version: &str,
    source: &Path,
    shared: &[&Path],
    home: &Path,
) -> Result<Vec<String>, HarnessError> {
    let Distribution { jars, .. } = Distribution::fetch(version)?;
    let classes = compile(version, &jars, &[&[source], shared].concat())?;
    let class_path = format!("{}:{}/*", classes.display(), jars.display());
    let mut arguments =
        jvm::quiet(home, &class_path).map_err(HarnessError::io(|| format!("write to {home:?}")))?;
    arguments.extend(source.file_stem().map(|name| name.to_string_lossy().into_owned()));
    Ok(arguments)
}

/// Returns the arguments with which `java` runs the program `class` of `tests/fixtures/java` with the jars of
/// `version`, and keeps its files in `home`. Missing files are downloaded and compiled.
///
/// # Errors
///
/// [`HarnessError`] if the download or the compilation fails.
pub fn java_arguments(version: &str, class: &str, home: &Path) -> Result<Vec<String>, HarnessError> {
    Distribution::fetch(version)?.launch(class, home)
}

/// Runs the program `class` of `tests/fixtures/java` with the jars of `version`, and returns its output.
/// Missing files are downloaded and compiled.
///
/// # Errors
///
/// [`HarnessError`] if the download or the compilation fails, or if the program fails or takes more than five
/// minutes.
pub fn run_java(version: &str, class: &str, arguments: &[&str]) -> Result<String, HarnessError> {
    let folder = RunFolder::new()?;
    let java = Distribution::fetch(version)?.command(class, folder.path(), arguments)?;
    let printed = run("java", java, folder.path(), RUN_LIMIT)?;
    Ok(String::from_utf8_lossy(&printed).into_owned())
}

/// The programs that run with the jars of `version`. They are compiled together, because the compiler takes
/// seconds to start.
fn programs(version: &str) -> impl Iterator<Item = &'static str> {
    let every_version = ["Dump", "Launch"].as_slice();
    let both = ["Allocations", "Clients", "MqAdmin", "PushConsumers", "RequestReply", "Requests"].as_slice();
    let newest = [
        "Drain",
        "GroupMember",
        "GroupMembers",
        "Namespaced",
        "Offsets",
        "Produce",
        "ProduceBatches",
        "ProduceInOrder",
        "Push",
        "RequestsOfFive",
        "SelectQueues",
        "Service",
        "Traces",
        "Tracked",
    ];
    match version {
        "5.5.0" => [every_version, both, &newest].concat(),
        "4.9.7" => [every_version, both].concat(),
        _ => every_version.to_vec(),
    }
    .into_iter()
}

/// Returns the folder with the dependencies of the file `pom`.
fn download(version: &str, pom: &str) -> Result<PathBuf, HarnessError> {
    let pom = source(pom);
    cache::cached(version, "jars", &[&pom], |target| {
        let mut maven = watched("mvn");
        let options = env::var("MAVEN_OPTS").unwrap_or_default();
        maven.env("MAVEN_OPTS", format!("{} {options}", jvm::QUICK_JVM.join(" ")));
        maven.args(["-q", "-B", "--strict-checksums", "-f"]).arg(&pom);
        maven.arg(format!("-Drocketmq.version={version}")).arg("dependency:copy-dependencies");
        maven.arg(format!("-DoutputDirectory={}", target.display()));
        run("mvn", maven, target, FETCH_LIMIT).map(drop)
    })
}

fn source(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/java").join(name)
}

/// Returns the folder with the compiled classes of `sources`.
fn compile(version: &str, jars: &Path, sources: &[&Path]) -> Result<PathBuf, HarnessError> {
    cache::cached(version, "classes", sources, |target| {
        let mut compiler = watched("javac");
        compiler.args(jvm::QUICK_JVM.map(|option| format!("-J{option}"))).args(["-nowarn", "-proc:none"]);
        compiler.args(["--release", "25"]);
        compiler.arg("-cp").arg(jars.join("*")).arg("-d").arg(target).args(sources);
        run("javac", compiler, target, COMPILE_LIMIT).map(drop)
    })
}

/// Maven has no `rocketmq-namesrv` artifact for these versions.
const WITHOUT_NAME_SERVER: [&str; 4] = ["5.1.3", "5.3.0", "5.3.1", "5.3.2"];

const FETCH_LIMIT: Duration = Duration::from_secs(600);
const RUN_LIMIT: Duration = Duration::from_secs(300);
const COMPILE_LIMIT: Duration = Duration::from_secs(300);
