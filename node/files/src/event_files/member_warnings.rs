//! Warns of JSON rows that have a field under another name than the declared one.
//!
//! - JSON lines are usually records of a topic, where names must match exactly. So each alias gets a warning.
//! - An array of rows is matched as loosely as a CSV file, and may use a field's name instead of its path. It gets a
//!   warning if it uses both, because the name may then belong to an unrelated member.
//! - A key with dots is read as a nested path only at the top level, and only if no other value is in the way. Both
//!   kinds of files get a warning for any other such key.
//!
//! The warnings depend only on a row's *shape*, which is its keys, brackets and nulls. Most files have few shapes, and
//! only the first row of each is parsed.

use std::collections::HashSet;

use featuregrid_actors::decode::quote_non_finite;

use super::added_members::{AddedMembers, DeclaredMember};
use super::json::JsonMembers;
use crate::input::members;
use crate::input::name_tree::{NameForm, OtherName};

/// The limit for the remembered shapes. If keys are data, such as product ids, each row has a shape of its own.
const SHAPE_BYTES_MAX: usize = 1 << 20;

pub(super) struct MemberWarnings<'a> {
    added: &'a AddedMembers<'a>,
    is_tabular: bool,
    /// The fields of an array whose name differs from their path, and which have not caused a warning yet.
    renamed: Vec<NameUse<'a>>,
    /// The declared paths that have caused a warning. Further spellings of a path cause none.
    reported: HashSet<(NameProblem, String)>,
    shapes: SeenShapes,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum NameProblem {
    Respelled,
    FlatKey,
    UnreadKey,
}

impl NameProblem {
    fn warning(self, OtherName { written, declared, .. }: &OtherName) -> String {
        match self {
            Self::Respelled => format!("`{written}` is read as `{declared}`; in a topic, names must match exactly"),
            Self::FlatKey => format!(
                "the key `{written}` is read as a nested path; a topic needs path: [\"{written}\"], or both paths and `coalesce` if other rows nest it"
            ),
            Self::UnreadKey => format!(
                "a key with dots in `{written}` is not read as the path `{declared}`; nest the value, or declare both paths and use `coalesce`"
            ),
        }
    }
}

impl<'a> MemberWarnings<'a> {
    pub(super) fn new(added: &'a AddedMembers<'a>, is_tabular: bool) -> Self {
        let renamed = added.declared().iter().filter_map(NameUse::of).collect();
        Self { added, is_tabular, renamed, reported: HashSet::new(), shapes: SeenShapes::default() }
    }

    /// The new warnings that this row causes.
    pub(super) fn note_row(&mut self, line: usize, payload: &str) -> Vec<String> {
        if self.is_plainly_harmless(payload) || self.shapes.has_shape_of(payload) {
            return Vec::new();
        }

        let repaired = quote_non_finite(payload);
        let payload = repaired.as_deref().unwrap_or(payload);
        let Ok(row) = members(payload) else { return Vec::new() };
        self.shapes.remember_last();

        let mut warnings = self.note_other_names(payload, &row);
        for usage in &mut self.renamed {
            usage.note_row(self.added, line, &row);
        }
        warnings.extend(self.renamed.iter().filter_map(NameUse::warning));
        self.renamed.retain(|usage| usage.warning().is_none());
        warnings
    }

    /// A test for the usual case that is quicker than finding the row's shape.
    fn is_plainly_harmless(&self, payload: &str) -> bool {
        let has_only_top_level_names = !self.added.has_nested_paths() && self.renamed.is_empty();
        has_only_top_level_names && (self.is_tabular || self.added.has_all_members(payload))
    }

    fn note_other_names(&mut self, payload: &str, row: &JsonMembers<'_>) -> Vec<String> {
        let used_flat_keys = self.added.used_flat_keys(payload, row);
        let mut warnings = Vec::new();
        for name in self.added.other_names(payload) {
            let problem = match name.form {
                NameForm::Alias => NameProblem::Respelled,
                NameForm::Dotted if used_flat_keys.contains(&name.written.as_str()) => NameProblem::FlatKey,
                NameForm::Dotted => NameProblem::UnreadKey,
            };
            let matters = !self.is_tabular || problem == NameProblem::UnreadKey;
            if matters && self.reported.insert((problem, name.declared.clone())) {
                warnings.push(problem.warning(&name));
            }
        }
        warnings
    }
}

/// How the rows of an array have supplied a field whose name differs from its path.
struct NameUse<'a> {
    member: &'a DeclaredMember<'a>,
    field: &'a str,
    has_rows_with_path: bool,
    /// The first line that is read by the field's name.
    line_with_name: Option<usize>,
}

impl<'a> NameUse<'a> {
    fn of(member: &'a DeclaredMember<'a>) -> Option<Self> {
        let field = member.field.filter(|field| *field != member.name)?;
        Some(Self { member, field, has_rows_with_path: false, line_with_name: None })
    }

    fn note_row(&mut self, added: &AddedMembers<'_>, line: usize, row: &JsonMembers<'_>) {
        if self.member.is_in(row) {
            self.has_rows_with_path = true;
        } else if matches!(added.alias([self.field], row), Ok(Some(_))) {
            self.line_with_name.get_or_insert(line);
        }
    }

    fn warning(&self) -> Option<String> {
        let line = self.line_with_name.filter(|_| self.has_rows_with_path)?;
        let field = self.field;
        Some(format!(
            "field `{field}` is read from `{}`, but from `{field}` in rows without `{}`, first in line {line}; if that member is unrelated, rename it",
            self.member.path.join("."),
            self.member.name
        ))
    }
}

#[derive(Default)]
struct SeenShapes {
    shapes: HashSet<Vec<u8>>,
    bytes: usize,
    /// The shape of the last row that was looked up.
    last: Vec<u8>,
}

impl SeenShapes {
    fn has_shape_of(&mut self, json: &str) -> bool {
        self.last.clear();
        write_shape(json.as_bytes(), &mut self.last);
        self.shapes.contains(&self.last)
    }

    fn remember_last(&mut self) {
        if self.bytes >= SHAPE_BYTES_MAX {
            self.shapes.clear();
            self.bytes = 0;
        }
        self.bytes += self.last.len();
        self.shapes.insert(self.last.clone());
    }
}

/// Appends the keys and brackets of `json`, and an `n` for each null.
fn write_shape(mut json: &[u8], shape: &mut Vec<u8>) {
    while let [byte, rest @ ..] = json {
        json = match byte {
            b'"' => {
                let (text, after) = json.split_at(quoted_length(json));
                if after.trim_ascii_start().starts_with(b":") {
                    shape.extend_from_slice(text);
                }
                after
            }
            b'{' | b'}' | b'[' | b']' | b'n' => {
                shape.push(*byte);
                rest
            }
            _ => rest,
        };
    }
}

/// The length of the string at the start of `json`, with its quotes.
fn quoted_length(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = json.get(at) {
        match byte {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    json.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_same_shape(first: &str, second: &str) -> bool {
        let mut shapes = SeenShapes::default();
        assert!(!shapes.has_shape_of(first));
        shapes.remember_last();
        shapes.has_shape_of(second)
    }

    #[test]
    fn values_and_spacing_are_not_part_of_a_shape() {
        assert!(is_same_shape(r#"{"a":1,"b":{"c":"x"}}"#, r#"{"a" : true, "b": {"c": "\"n\":{\\"}}"#));
    }

    #[test]
    fn keys_nesting_and_nulls_are_part_of_a_shape() {
        for other in [r#"{"a":{"B":1},"c":1}"#, r#"{"a":{"b":1,"c":1}}"#, r#"{"a":{"b":null},"c":1}"#, r#"{"a\"#] {
            assert!(!is_same_shape(r#"{"a":{"b":1},"c":1}"#, other), "{other}");
        }
    }

    #[test]
    fn remembered_shapes_are_bounded() {
        let mut shapes = SeenShapes::default();
        for number in 0..3_000 {
            shapes.has_shape_of(&format!("{{\"{number:01000}\":1}}"));
            shapes.remember_last();
        }
        assert!(shapes.shapes.len() <= SHAPE_BYTES_MAX / 1_000);
    }
}
