//! Compares a generated page with its file. `tests/warnings` uses this module too.

use std::{env, fs, path::Path};

/// Asserts that the file `name` contains `page`. With `UPDATE_DOCS`, it writes the file first.
pub(crate) fn assert_page(name: &str, page: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name);
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(&path, page).expect("a writable page");
    }
    let found = fs::read_to_string(&path).unwrap_or_default();
    let first = page.lines().zip(found.lines()).find(|(made, found)| made != found);
    assert!(
        page == found,
        "{name} differs from the code, first in {first:?}; check the difference, then update it with \
         `UPDATE_DOCS=1 cargo test --test {} page`",
        env!("CARGO_CRATE_NAME")
    );
}
