//! Parses the YAML of a test case file, gives typed access to its maps, lists and times, and converts values to JSON.

use std::collections::BTreeMap;
use std::fmt::Display;

use featuregrid_base::terminal::escaped_line;
use featuregrid_files::input::cell::{TableCell, is_number, json_object};
use featuregrid_protocol::diagnostics::errors::with_lookalike;
use featuregrid_protocol::diagnostics::location::{LocatedText, TextLocation};
use featuregrid_protocol::diagnostics::suggest;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::yaml::{YamlFile, YamlNode, YamlProblem, YamlScalar, YamlStyle, YamlValue};
use thiserror::Error;

/// Why a file of cases cannot run.
#[derive(Debug, Error)]
#[error("{line}:{column}: {message}")]
pub struct CaseMistake {
    pub(crate) line: usize,
    pub(crate) column: usize,
    pub(crate) message: String,
}

impl CaseMistake {
    pub(crate) fn new(at: TextLocation, message: impl Display) -> Self {
        Self { line: at.line, column: at.column, message: escaped_line(&message.to_string()) }
    }

    /// Adds a hint if a character in `text` that only looks like a space or a quote may be the cause.
    pub(crate) fn with_lookalike(self, text: &str) -> Self {
        let lines = Vec::from_iter(text.lines());
        let line = |number: usize| number.checked_sub(1).and_then(|at| lines.get(at)).copied().unwrap_or_default();
        Self { message: with_lookalike(self.message, self.line, line), ..self }
    }
}

/// A key of a map with its value.
#[derive(Clone, Copy)]
pub(crate) struct CaseEntry<'y> {
    pub(crate) name: &'y str,
    /// The location of the key.
    pub(crate) at: TextLocation,
    pub(crate) value: &'y YamlNode,
}

impl<'y> CaseEntry<'y> {
    fn new(key: &'y LocatedText, value: &'y YamlNode) -> Self {
        Self { name: &key.value, at: key.at, value }
    }

    pub(crate) fn mistake(self, message: impl Display) -> CaseMistake {
        CaseMistake::new(self.at, message)
    }

    /// The index of the entry's key in `known`. `kind` describes these names in the error message.
    pub(crate) fn position_in(self, kind: &str, known: &[&str]) -> Result<usize, CaseMistake> {
        position(self.name, kind, known).map_err(|message| self.mistake(message))
    }

    /// The entry's value, which must be one of `known`. `kind` describes these names in the error message.
    pub(crate) fn one_of(self, kind: &str, known: &[&'static str]) -> Result<&'static str, CaseMistake> {
        Ok(known[position(self.text()?, kind, known).map_err(|message| self.mistake(message))?])
    }

    pub(crate) fn text(self) -> Result<&'y str, CaseMistake> {
        match &self.value.value {
            YamlValue::Scalar(scalar) if cell(self.value) != TableCell::Null => Ok(&scalar.text),
            _ => Err(self.mistake(format!("`{}` needs one value", self.name))),
        }
    }

    pub(crate) fn time(self) -> Result<Timestamp, CaseMistake> {
        Timestamp::parse(self.text()?).map_err(|error| self.mistake(format!("`{}`: {error}", self.name)))
    }

    pub(crate) fn items(self) -> Result<&'y [YamlNode], CaseMistake> {
        match &self.value.value {
            YamlValue::List(items) => Ok(items),
            _ if is_blank(self.value) => Ok(&[]),
            _ => Err(self.mistake(format!("`{}` must be a list; begin each item with `- `", self.name))),
        }
    }
}

fn position(name: &str, kind: &str, known: &[&str]) -> Result<usize, String> {
    let unknown = || format!("`{name:.80}` is not a valid {kind}; {}", suggest::advice(name, known.iter().copied()));
    known.iter().position(|candidate| *candidate == name).ok_or_else(unknown)
}

/// Parses a file, which must contain exactly one YAML document, and returns its root.
pub(crate) fn parse(text: &str) -> Result<YamlNode, CaseMistake> {
    // The parser would treat a NUL as the end of the file, and silently skip the cases after it.
    if let Some((before, _)) = text.split_once('\0') {
        let message = "this line has a NUL character; remove it".to_owned();
        return Err(CaseMistake { line: before.split('\n').count(), column: 1, message });
    }

    let file = YamlFile::parse(text);
    if let Some(problem) = file.problems.first() {
        return Err(CaseMistake::new(problem.at, describe(&problem.value)));
    }

    let empty = || CaseMistake { line: 1, column: 1, message: "the file is empty; begin with `cases:`".to_owned() };
    let root = file.documents.into_iter().next().ok_or_else(empty)?;
    refuse_duplicates(&root)?;
    Ok(root)
}

fn describe(problem: &YamlProblem) -> String {
    match problem {
        YamlProblem::Syntax(why) => {
            format!("this is not valid YAML: {why}; check indentation, quotes and brackets up to here")
        }
        YamlProblem::Alias | YamlProblem::Anchor { .. } | YamlProblem::Tag { .. } => {
            "anchors, aliases and tags are not allowed in cases; write the value out".to_owned()
        }
        YamlProblem::TooDeep => "this is nested too deeply; write the event as a string, in `$payload`".to_owned(),
        YamlProblem::CollectionAsKey { .. } => "a key must be a name; lists and maps belong after the `:`".to_owned(),
        YamlProblem::FurtherDocument => "a second YAML document begins here; remove `---`".to_owned(),
    }
}

fn refuse_duplicates(node: &YamlNode) -> Result<(), CaseMistake> {
    match &node.value {
        YamlValue::Scalar(_) => Ok(()),
        YamlValue::List(items) => items.iter().try_for_each(refuse_duplicates),
        YamlValue::Map(_) => {
            let mut lines = BTreeMap::new();
            for entry in entries(node)? {
                if let Some(first) = lines.insert(entry.name, entry.at.line) {
                    return Err(
                        entry.mistake(format!("`{:.80}` already appears in line {first}; remove one", entry.name))
                    );
                }
                refuse_duplicates(entry.value)?;
            }
            Ok(())
        }
    }
}

/// The entries of a map. A blank value has none.
pub(crate) fn entries(node: &YamlNode) -> Result<Vec<CaseEntry<'_>>, CaseMistake> {
    match &node.value {
        YamlValue::Map(entries) => Ok(entries.iter().map(|(key, value)| CaseEntry::new(key, value)).collect()),
        _ if is_blank(node) => Ok(Vec::new()),
        _ => Err(CaseMistake::new(node.at, "expected `key: value` lines, or { key: value }")),
    }
}

/// The entries of the value of an optional key.
pub(crate) fn entries_of(entry: Option<CaseEntry<'_>>) -> Result<Vec<CaseEntry<'_>>, CaseMistake> {
    entry.map_or(Ok(Vec::new()), |entry| entries(entry.value))
}

/// Returns the entry for each of `keys`, in their order. An entry with any other key is an error.
pub(crate) fn by_keys<'y, const N: usize>(
    entries: Vec<CaseEntry<'y>>,
    kind: &str,
    keys: [&str; N],
) -> Result<[Option<CaseEntry<'y>>; N], CaseMistake> {
    let mut found = [None; N];
    for entry in entries {
        found[entry.position_in(kind, &keys)?] = Some(entry);
    }
    Ok(found)
}

/// Whether nothing is written, not even `null`.
pub(crate) fn is_blank(node: &YamlNode) -> bool {
    matches!(&node.value, YamlValue::Scalar(YamlScalar { text, style: YamlStyle::Plain, .. }) if text.is_empty())
}

/// Converts a YAML value. Numbers keep their exact digits. A scalar that is not a JSON number, such as `007`, becomes
/// text.
pub(crate) fn cell(node: &YamlNode) -> TableCell<'_> {
    match &node.value {
        YamlValue::Scalar(YamlScalar { text, style: YamlStyle::Plain, .. }) => match text.as_str() {
            "" | "~" | "null" | "Null" | "NULL" => TableCell::Null,
            "true" | "True" | "TRUE" => TableCell::Bool(true),
            "false" | "False" | "FALSE" => TableCell::Bool(false),
            number if is_number(number) => TableCell::Number(number.into()),
            text => TableCell::Text(text.into()),
        },
        YamlValue::Scalar(scalar) => TableCell::Text(scalar.text.as_str().into()),
        YamlValue::List(items) => {
            let items: Vec<_> = items.iter().map(|item| cell(item).into_json()).collect();
            TableCell::Nested(format!("[{}]", items.join(", ")).into())
        }
        YamlValue::Map(entries) => {
            TableCell::Nested(json_object(entries.iter().map(|(key, value)| (&key.value, cell(value)))).into())
        }
    }
}
