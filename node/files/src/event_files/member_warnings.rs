//! Warns of JSON rows that have a field under another name than the declared one.
//!
//! - JSON lines are usually records of a topic, where names must match exactly. So each alias gets a warning.
//! - An array of rows is matched as loosely as a CSV file, and may use a field's name instead of its path. It gets a
//!   warning if it uses both, because the name may then belong to an unrelated member.
//! - Both kinds of files get a warning for a member that resembles a path and is not read.

use std::collections::HashSet;

use super::added_members::{AddedMembers, DeclaredMember};
use super::json::JsonMembers;
use crate::input::cell::repaired;
use crate::input::members;
use crate::input::name_tree::{NameForm, OtherName};
use crate::input::shapes::SeenShapes;

pub(super) struct MemberWarnings<'a> {
    added: &'a AddedMembers<'a>,
    is_tabular: bool,
    /// The fields of an array whose name differs from their path, and which have not caused a warning yet.
    renamed: Vec<NameUse<'a>>,
    /// The form, whether it is read, and the declared path of each warning so far. Further spellings cause none.
    reported: HashSet<(NameForm, bool, String)>,
    shapes: SeenShapes,
}

impl<'a> MemberWarnings<'a> {
    pub(super) fn new(added: &'a AddedMembers<'a>, is_tabular: bool) -> Self {
        let renamed = added.declared().iter().filter_map(NameUse::of).collect();
        Self { added, is_tabular, renamed, reported: HashSet::new(), shapes: SeenShapes::default() }
    }

    /// The new warnings that this row causes.
    pub(super) fn note_row(&mut self, line: usize, payload: &str) -> Vec<String> {
        if self.added.declared().is_empty() || self.shapes.has_shape_of(payload) {
            return Vec::new();
        }

        let payload = &repaired(payload);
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

    fn note_other_names(&mut self, payload: &str, row: &JsonMembers<'_>) -> Vec<String> {
        let used_flat_keys = self.added.used_flat_keys(payload, row);
        let mut warnings = Vec::new();
        for name in self.added.other_names(payload) {
            let is_flat_key = name.form == NameForm::Dotted && used_flat_keys.contains(&name.written.as_str());
            let why_unread = name.why_unread().filter(|_| !is_flat_key);
            let is_read = why_unread.is_none();
            if (is_read && self.is_tabular) || !self.reported.insert((name.form, is_read, name.declared.clone())) {
                continue;
            }
            warnings.push(why_unread.unwrap_or_else(|| topic_warning(&name)));
        }
        warnings
    }
}

/// The warning for a member that a file supplies, but that a topic would not.
fn topic_warning(OtherName { form, written, declared }: &OtherName) -> String {
    if *form == NameForm::Dotted {
        format!(
            "the key `{written}` is read as a nested path; to read it from a topic, use path: [\"{written}\"]. If the key is nested in some records, declare both paths and combine them with `coalesce`"
        )
    } else {
        format!("`{written}` is read as `{declared}`; in a topic, names must match exactly")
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
