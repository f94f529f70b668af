//! What the test programs `integration` and `pages` share, and the tests that run the server in their own process.

#[cfg(test)]
mod in_process;

use std::path::PathBuf;

/// The `featuregrid` binary of the test's own profile. Tests are in `target/PROFILE/deps`.
///
/// # Panics
/// If it has not been built.
#[must_use]
pub fn binary() -> PathBuf {
    let mut binary = std::env::current_exe().unwrap_or_default();
    binary.pop();
    binary.set_file_name("featuregrid");
    assert!(binary.exists(), "{} is missing: run `cargo build --features plants` first", binary.display());
    binary
}
