//! Finds the test case files that belong to a set of definitions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use featuregrid_files::definition_file::{files_below, is_test};

#[derive(Debug)]
pub struct TestFiles {
    /// Files or folders.
    pub definitions: Vec<PathBuf>,
    pub cases: Vec<PathBuf>,
}

impl TestFiles {
    /// Splits `paths` into definitions and case files. If no case file is named, uses those next to the definitions.
    ///
    /// # Errors
    /// There are no definitions or no cases, so that a test would pass without checking anything.
    pub fn find(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let (mut cases, definitions): (Vec<_>, Vec<_>) = paths.iter().cloned().partition(|path| is_test(path));
        let first = definitions.first().context("name the definitions too: `featuregrid test DEFINITIONS CASES`")?;
        if cases.is_empty() {
            cases = definitions.iter().map(|path| cases_of(path)).collect::<anyhow::Result<Vec<_>>>()?.concat();
        }
        let example = if first.is_dir() { first.join("NAME.test.yaml") } else { file_beside(first) };
        ensure!(!cases.is_empty(), "{}: there are no cases; write some into {}", first.display(), example.display());

        // Different paths may lead to the same file.
        let mut seen = BTreeSet::new();
        cases.retain(|path| seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())));
        Ok(Self { definitions, cases })
    }
}

/// The default path of the cases for a single definitions file.
#[must_use]
pub fn file_beside(definitions: &Path) -> PathBuf {
    definitions.with_extension("test.yaml")
}

fn cases_of(definitions: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if definitions.metadata().with_context(|| definitions.display().to_string())?.is_dir() {
        return Ok(files_below(definitions)?.into_iter().filter(|path| is_test(path)).collect());
    }
    let beside = file_beside(definitions);
    Ok([beside.with_extension("yml"), beside].into_iter().filter(|path| path.symlink_metadata().is_ok()).collect())
}
