//! The folder of a running cluster.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    process,
};

use super::{cache, error::HarnessError};

/// A new folder, which is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct RunFolder {
    path: PathBuf,
    /// Stays locked until this value is dropped or the process exits, for whatever reason.
    _lock: File,
}

impl RunFolder {
    /// Creates a folder, and removes the folders of processes that have exited.
    pub(crate) fn new() -> Result<Self, HarnessError> {
        let _cache = cache::lock()?;
        let runs = cache::folder().join("run");
        fs::create_dir_all(&runs).map_err(HarnessError::io(|| format!("create {runs:?}")))?;
        remove_ended(&runs).map_err(HarnessError::io(|| format!("clear {runs:?}")))?;
        let mut names = (0..).map(|number| runs.join(format!("{}-{number}", process::id())));
        let path = names.find(|path| !path.exists()).expect("the numbers do not end");
        fs::create_dir(&path).map_err(HarnessError::io(|| format!("create {path:?}")))?;
        let lock = File::create(path.join(LOCK)).and_then(|file| file.lock().map(|()| file));
        let lock = lock.map_err(HarnessError::io(|| format!("lock {path:?}")))?;
        Ok(Self { path, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for RunFolder {
    fn drop(&mut self) {
        // A later run removes it if this fails.
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn remove_ended(runs: &Path) -> io::Result<()> {
    for run in fs::read_dir(runs)? {
        let run = run?.path();
        let alive = File::open(run.join(LOCK)).is_ok_and(|lock| lock.try_lock().is_err());
        if !alive {
            // Its process may remove it at the same time.
            let _ = fs::remove_dir_all(run);
        }
    }
    Ok(())
}

const LOCK: &str = "lock";
