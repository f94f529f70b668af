//! The text files of the repository. Each file is read and parsed only once for all rules.

use std::path::Path;
use std::process::Command;
use std::sync::{LazyLock, OnceLock};

use crate::syntax::SyntaxSummary;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");

pub(crate) struct SourceFile {
    /// Relative to the root of the repository.
    pub(crate) path: String,
    pub(crate) text: String,
    summary: OnceLock<SyntaxSummary>,
}

impl SourceFile {
    pub(crate) fn new(path: &str, text: impl Into<String>) -> Self {
        Self { path: path.to_owned(), text: text.into(), summary: OnceLock::new() }
    }

    pub(crate) fn summary(&self) -> &SyntaxSummary {
        self.summary.get_or_init(|| {
            let tree = syn::parse_file(&self.text).unwrap_or_else(|error| panic!("{}: {error}", self.path));
            SyntaxSummary::of(&tree)
        })
    }

    /// The folder of the crate and the module path in it; `None` outside of `src`.
    pub(crate) fn module(&self) -> Option<(&str, Vec<String>)> {
        let (package, path) = self.path.strip_suffix(".rs")?.split_once("/src/")?;
        let names = path.split('/').filter(|name| !["lib", "main"].contains(name));
        Some((package, names.map(str::to_owned).collect()))
    }
}

/// Includes untracked files, so that the rules hold before a commit, too.
fn read_files() -> Vec<SourceFile> {
    let arguments = ["-C", ROOT, "ls-files", "--cached", "--others", "--exclude-standard"];
    let listed = Command::new("git").args(arguments).output().unwrap();
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
    let read = |path: &str| {
        let text = std::fs::read_to_string(Path::new(ROOT).join(path)).ok()?;
        Some(SourceFile::new(path, text))
    };
    let files: Vec<_> = String::from_utf8_lossy(&listed.stdout).lines().filter_map(read).collect();
    assert!(!files.is_empty(), "git lists no file in {ROOT}");
    files
}

pub(crate) fn text_files() -> impl Iterator<Item = &'static SourceFile> {
    static FILES: LazyLock<Vec<SourceFile>> = LazyLock::new(read_files);
    FILES.iter()
}

pub(crate) fn rust_files() -> impl Iterator<Item = &'static SourceFile> {
    text_files().filter(|file| file.path.ends_with(".rs"))
}
