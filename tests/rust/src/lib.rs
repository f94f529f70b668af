//! What the test programs `integration` and `pages` share, and the tests that run the server in their own process.

#[cfg(test)]
mod in_process;

use std::path::PathBuf;

/// The `featuregrid` binary of the test's own profile. Tests are in `target/PROFILE/build/PACKAGE/HASH/out`.
///
/// # Panics
/// If it has not been built.
#[must_use]
pub fn binary() -> PathBuf {
    let test = std::env::current_exe().unwrap_or_default();
    let build_folder = test.ancestors().find(|folder| folder.ends_with("build")).unwrap_or(&test);
    let binary = build_folder.with_file_name("featuregrid");
    assert!(binary.exists(), "{} is missing: run `cargo build --features plants` first", binary.display());
    binary
}
