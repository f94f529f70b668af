//! The results of test cases, and their formatting as text with escaped control characters.

use std::fmt;
use std::path::Path;

use featuregrid_base::terminal::{escaped, escaped_line};

#[derive(Debug)]
pub struct FileReport {
    pub file: String,
    /// The result of each case, or the reason why the file could not run.
    pub cases: Result<Vec<CaseReport>, String>,
}

#[derive(Debug)]
pub struct CaseReport {
    pub(crate) name: String,
    pub(crate) line: usize,
    pub failures: Vec<CaseFailure>,
}

#[derive(Debug)]
pub struct CaseFailure {
    pub(crate) line: usize,
    pub(crate) message: String,
    pub(crate) details: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct TestTotals {
    pub(crate) passed: usize,
    pub(crate) failed: usize,
    pub(crate) invalid_files: usize,
}

impl FileReport {
    #[must_use]
    pub fn new(path: &Path, cases: anyhow::Result<Vec<CaseReport>>) -> Self {
        Self { file: path.display().to_string(), cases: cases.map_err(|error| escaped(&format!("{error:#}"))) }
    }
}

impl CaseReport {
    /// A line with the verdict, and then the failures.
    #[must_use]
    pub fn text(&self, file: &str) -> String {
        let verdict = if self.failures.is_empty() { "ok" } else { "FAILED" };
        let mut lines = vec![format!("{verdict:6}  {file}: {}", self.name)];
        for CaseFailure { line, message, details } in &self.failures {
            lines.push(format!("  {file}:{line}: {message}"));
            lines.extend(details.iter().map(|detail| format!("    {detail}")));
        }
        lines.iter().map(|line| escaped_line(line)).collect::<Vec<_>>().join("\n")
    }
}

impl TestTotals {
    #[must_use]
    pub fn of(reports: &[FileReport]) -> Self {
        let cases = reports.iter().flat_map(|report| &report.cases).flatten();
        let passed = cases.clone().filter(|case| case.failures.is_empty()).count();
        let invalid_files = reports.iter().filter(|report| report.cases.is_err()).count();
        Self { passed, failed: cases.count() - passed, invalid_files }
    }

    #[must_use]
    pub fn is_success(self) -> bool {
        self.failed == 0 && self.invalid_files == 0
    }
}

impl fmt::Display for TestTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed", self.passed, self.failed)?;
        match self.invalid_files {
            0 => Ok(()),
            1 => write!(f, ", 1 file is invalid"),
            files => write!(f, ", {files} files are invalid"),
        }
    }
}
