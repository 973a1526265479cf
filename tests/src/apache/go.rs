//! Programs with Apache's Go client.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    cache,
    error::HarnessError,
    process::{run, watched},
};

/// Compiles the Go file `source` once, with the dependencies of the benchmark's Go client, and returns the
/// executable.
///
/// # Errors
///
/// [`HarnessError`] if the download or the compilation fails.
pub fn go_program(source: &Path) -> Result<PathBuf, HarnessError> {
    go_program_of_module(source, &Path::new(env!("CARGO_MANIFEST_DIR")).join("bench/go"))
}

/// Like [`go_program`], but with the dependencies of the `go.mod` in the folder `module`.
///
/// # Errors
///
/// [`HarnessError`] if the download or the compilation fails.
pub fn go_program_of_module(source: &Path, module: &Path) -> Result<PathBuf, HarnessError> {
    let folder = cache::cached("go", PROGRAM, &[source, &module.join("go.mod")], |target| {
        let mut go = watched("go");
        go.current_dir(module);
        go.args(["build", "-mod=readonly", "-o"]).arg(target.join(PROGRAM)).arg(source);
        run("go", go, target, LIMIT).map(drop)
    })?;
    Ok(folder.join(PROGRAM))
}

const PROGRAM: &str = "program";
const LIMIT: Duration = Duration::from_secs(600);
