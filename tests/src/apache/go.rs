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

/// Returns the program of the file `source`, which is compiled once, with the dependencies of the benchmark's Go client.
///
/// # Errors
///
/// [`HarnessError`] if the download or the compilation fails.
pub fn go_program(source: &Path) -> Result<PathBuf, HarnessError> {
    let folder = cache::cached("go", PROGRAM, &[source], |target| {
        let mut go = watched("go");
        go.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("bench/go"));
        go.args(["build", "-mod=readonly", "-o"]).arg(target.join(PROGRAM)).arg(source);
        run("go", go, target, LIMIT).map(drop)
    })?;
    Ok(folder.join(PROGRAM))
}

const PROGRAM: &str = "program";
const LIMIT: Duration = Duration::from_secs(600);
