//! Errors in a definitions file: collecting them, and formatting them with location and source line.

use std::fmt;

use thiserror::Error;

use super::location::{SourceText, TextLocation};
use super::{lookalikes, suggest};
use crate::format_level::FormatLevel;
use crate::limits;

/// Characters of a line shown around an error.
const SNIPPET_CHARS: usize = 120;
/// Maximum characters of user text quoted in a message.
const QUOTED_CHARS: usize = 60;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinitionError {
    pub file: String,
    /// 1-based.
    pub line: usize,
    /// 1-based, in characters.
    pub column: usize,
    /// The problem and how to fix it.
    pub message: String,
    /// The truncated source line and the error's position in it.
    snippet: (String, usize),
}

/// All errors in a file; never empty.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct DefinitionErrors {
    /// The name of the file or folder, as given.
    pub file: String,
    /// Sorted by location.
    pub list: Vec<DefinitionError>,
    /// Number of errors omitted because of [`limits::DEFINITION_ERRORS_MAX`].
    pub more: usize,
}

impl fmt::Display for DefinitionErrors {
    /// `file:line:column: message`, the line itself and a caret, for each.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, mistake) in self.list.iter().enumerate() {
            let (snippet, caret) = &mistake.snippet;
            let number = mistake.line.to_string();
            let gap = if at == 0 { "" } else { "\n" };
            writeln!(f, "{gap}{}:{}:{}: {}", mistake.file, mistake.line, mistake.column, mistake.message)?;
            writeln!(f, "  {number} | {snippet}")?;
            write!(f, "  {:>width$} | {:>caret$}", "", "^", width = number.len(), caret = caret + 1)?;
        }
        if self.more > 0 {
            write!(f, "\n{}: and {} more mistakes", self.file, self.more)?;
        }
        Ok(())
    }
}

/// Collects errors while a file is compiled.
#[derive(Debug, Default)]
pub(crate) struct ErrorCollector {
    list: Vec<(TextLocation, String)>,
    /// The number of errors that were omitted because `list` is full.
    more: usize,
    /// The format level of the cluster that the file is meant for: the version that all its nodes support. Without one,
    /// all syntax is allowed.
    level: Option<FormatLevel>,
    /// Empty unless the text consists of several files.
    pub(crate) files: Vec<FileStart>,
}

/// The place of a file in a text that has several.
#[derive(Clone, Debug)]
pub(crate) struct FileStart {
    pub(crate) name: String,
    pub(crate) lines_before: usize,
}

impl ErrorCollector {
    pub(crate) fn at_level(level: FormatLevel) -> Self {
        Self { level: Some(level), ..Self::default() }
    }

    /// Reports `what`, a key, type or function that older releases cannot compile, if the cluster is below `needed`.
    pub(crate) fn require_level(&mut self, needed: FormatLevel, at: TextLocation, what: impl fmt::Display) {
        if let Some(Err(too_low)) = self.level.map(|level| level.require(needed, what)) {
            // Skip duplicates: the `owner` at the top of a file is copied into many objects.
            if !self.list.contains(&(at, too_low.to_string())) {
                self.add(at, too_low.to_string());
            }
        }
    }

    pub(crate) fn add(&mut self, at: TextLocation, message: impl Into<String>) {
        if self.list.len() < limits::DEFINITION_ERRORS_MAX {
            self.list.push((at, message.into()));
        } else {
            self.more += 1;
        }
    }

    /// Reports that `given` is not among `known`, with a suggestion.
    pub(crate) fn add_unknown<'k>(
        &mut self,
        at: TextLocation,
        message: impl fmt::Display,
        given: &str,
        known: impl IntoIterator<Item = &'k str>,
    ) {
        if self.list.len() < limits::DEFINITION_ERRORS_MAX {
            self.add(at, format!("{message}; {}", suggest::advice(given, known)));
        } else {
            self.more += 1;
        }
    }

    /// Names a line that a message refers to: `FILE:LINE` with several files, and otherwise `line LINE`.
    pub(crate) fn line_name(&self, at: TextLocation) -> String {
        match self.file_of(at) {
            Some(file) => format!("{}:{}", file.name, at.line - file.lines_before),
            None => format!("line {}", at.line),
        }
    }

    /// Drops the errors located in `file`. If these were the only errors, reports `message` instead.
    pub(crate) fn conceal(&mut self, file: &str, message: &str) {
        let all = std::mem::take(&mut self.list);
        self.list =
            all.iter().filter(|(at, _)| self.file_of(*at).is_none_or(|start| start.name != file)).cloned().collect();
        if self.list.is_empty() && !all.is_empty() {
            self.add(TextLocation::START, message);
        }
    }

    /// Removes the advice, which may suggest names, from the errors at `place`. Messages have the form `PROBLEM;
    /// ADVICE`.
    pub(crate) fn drop_advice(&mut self, place: TextLocation) {
        for (_, message) in self.list.iter_mut().filter(|(at, _)| *at == place) {
            message.truncate(message.find("; ").unwrap_or(message.len()));
        }
    }

    fn file_of(&self, at: TextLocation) -> Option<&FileStart> {
        self.files.iter().rfind(|file| file.lines_before < at.line)
    }

    /// Number of errors, including omitted ones.
    pub(crate) fn len(&self) -> usize {
        self.list.len() + self.more
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Sorts the errors and attaches their source lines.
    pub(crate) fn finish(mut self, file: &str, source: &SourceText<'_>) -> DefinitionErrors {
        self.list.sort_by_key(|(at, _)| *at);
        let list = std::mem::take(&mut self.list).into_iter().map(|(at, message)| {
            let lines_before = self.file_of(at).map_or(0, |start| start.lines_before);
            DefinitionError {
                file: self.file_of(at).map_or(file, |start| &start.name).to_owned(),
                line: at.line - lines_before,
                column: at.column,
                message: with_lookalike(message, at.line - lines_before, |line| source.line(lines_before + line)),
                snippet: snippet(source.line(at.line), at.column),
            }
        });
        DefinitionErrors { file: file.to_owned(), list: list.collect(), more: self.more }
    }
}

/// Appends a hint if the line has a lookalike character, such as a no-break space. Also checks the previous non-empty
/// line, because YAML detects a broken key only in the next line.
pub fn with_lookalike<'t>(message: String, line: usize, text: impl Fn(usize) -> &'t str) -> String {
    let previous = (1..line).rev().find(|number| !text(*number).trim_ascii().is_empty());
    match [line].into_iter().chain(previous).find_map(|number| lookalikes::describe(number, text(number))) {
        Some(cause) => format!("{message}; {cause}"),
        None => message,
    }
}

/// The part of a line around a column, and the column's 0-based position in it.
fn snippet(line: &str, column: usize) -> (String, usize) {
    let is_long = line.chars().nth(SNIPPET_CHARS).is_some();
    let skipped = if is_long { (column - 1).saturating_sub(SNIPPET_CHARS / 2) } else { 0 };
    let shown = line.chars().skip(skipped).take(SNIPPET_CHARS);
    (shown.map(|c| if c.is_control() { ' ' } else { c }).collect(), column - 1 - skipped)
}

/// Formats user text in backticks, truncated and on one line.
pub(crate) fn quoted(text: &str) -> String {
    let mut shown: String = text.chars().take(QUOTED_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    if text.chars().nth(QUOTED_CHARS).is_some() {
        shown.push('…');
    }
    format!("`{shown}`")
}
