//! The cache of downloaded and compiled files, which all processes share.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use sha2::{Digest, Sha256};

use super::error::HarnessError;

/// The folder of the cache and of all runs.
pub(crate) fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("target").join("apache")
}

/// Locks the cache until the returned file is dropped.
pub(crate) fn lock() -> Result<File, HarnessError> {
    let folder = folder();
    fs::create_dir_all(&folder).map_err(HarnessError::io(|| format!("create {folder:?}")))?;
    let lock = File::create(folder.join("lock")).and_then(|file| file.lock().map(|()| file));
    lock.map_err(HarnessError::io(|| format!("lock {folder:?}")))
}

/// Returns the folder with the output of `make` for `sources` and `version`.
///
/// The folder is renamed when it is complete, and its name contains a digest of the sources, so an existing
/// folder is complete and current.
pub(crate) fn cached(
    version: &str,
    kind: &str,
    sources: &[&Path],
    make: impl FnOnce(&Path) -> Result<(), HarnessError>,
) -> Result<PathBuf, HarnessError> {
    let mut text = Vec::new();
    for source in sources {
        text.extend(fs::read(source).map_err(HarnessError::io(|| format!("read {source:?}")))?);
    }
    let digest: String = Sha256::digest(text).iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    let target = folder().join(version).join(format!("{kind}-{digest}"));
    let _lock = lock()?;
    if target.exists() {
        return Ok(target);
    }
    let partial = target.with_extension("partial");
    if partial.exists() {
        fs::remove_dir_all(&partial).map_err(HarnessError::io(|| format!("remove {partial:?}")))?;
    }
    fs::create_dir_all(&partial).map_err(HarnessError::io(|| format!("create {partial:?}")))?;
    make(&partial)?;
    fs::rename(&partial, &target).map_err(HarnessError::io(|| format!("rename {partial:?}")))?;
    Ok(target)
}
