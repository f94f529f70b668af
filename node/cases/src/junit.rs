//! Writes results as JUnit XML. A file is a suite, and an invalid one has a single case with an error.

use std::slice;

use featuregrid_base::terminal::escaped;

use crate::report::{FileReport, TestTotals};

#[must_use]
pub fn junit_xml(reports: &[FileReport]) -> String {
    let suites: String = reports.iter().map(suite).collect();
    format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {}>\n{suites}</testsuites>\n", counts(reports))
}

fn suite(report: &FileReport) -> String {
    let file = xml(&report.file);
    let element = |name: &str, line: usize, content: String| {
        let attributes = format!(r#"classname="{file}" name="{}" file="{file}" line="{line}""#, xml(name));
        format!("    <testcase {attributes}>{content}</testcase>\n")
    };
    let cases = match &report.cases {
        Ok(cases) => String::from_iter(cases.iter().map(|case| {
            let failure =
                case.failures.first().map(|first| problem("failure", &first.message, &case.text(&report.file)));
            element(&case.name, case.line, failure.unwrap_or_default())
        })),
        Err(text) => element(&report.file, 1, problem("error", text.lines().next().unwrap_or_default(), text)),
    };
    format!("  <testsuite name=\"{file}\" {}>\n{cases}  </testsuite>\n", counts(slice::from_ref(report)))
}

fn problem(tag: &str, message: &str, text: &str) -> String {
    format!(r#"<{tag} message="{}">{}</{tag}>"#, xml(message), xml(text))
}

fn counts(reports: &[FileReport]) -> String {
    let TestTotals { passed, failed, invalid_files } = TestTotals::of(reports);
    format!(r#"tests="{}" failures="{failed}" errors="{invalid_files}""#, passed + failed + invalid_files)
}

/// Escapes text for XML, which cannot hold control characters, U+FFFE or U+FFFF, not even as character references.
fn xml(text: &str) -> String {
    let text = escaped(text).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
