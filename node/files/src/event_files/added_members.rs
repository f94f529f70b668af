//! Adds missing members to the JSON payloads of a file before they are decoded. The value comes from a member with a
//! similar name, or from a `name=value` folder in the file's path.
//!
//! For example, take a field `total` with the path `amount`. The field reads the member `amount`. If a row lacks that
//! member, the value comes from its *alias* `Amount`, in a tabular file also from `total`, or else from a folder such
//! as `amount=5`.

use featuregrid_protocol::plan::{PathStep, RecordPart};

use super::EventFile;
use super::columns::{FieldUse, named_slots};
use super::feed::EventFeed;
use super::json::JsonMembers;
use crate::input::cell::{TableCell, json_object};
use crate::input::{members, names};

/// Members that the definitions declare, and that a payload has under another name or in a folder name.
#[derive(Default)]
pub(super) struct AddedMembers<'a> {
    declared: Vec<DeclaredMember<'a>>,
    /// Whether the first row needs added members. Later rows then probably do too, so `extend` parses each row without
    /// trying the quick check `has_all_members`.
    expects_additions: bool,
}

struct DeclaredMember<'a> {
    name: &'a str,
    /// The name as a JSON key: `"name":`.
    key: String,
    /// The name of the field that reads the member. A tabular file may use this name instead.
    field: Option<&'a str>,
    /// The value from a folder name, if any.
    constant: Option<TableCell<'a>>,
}

impl<'a> DeclaredMember<'a> {
    /// The top-level members of the payload that the fields of the file's source read.
    fn all(file: &EventFile<'a>, is_tabular: bool) -> Vec<Self> {
        let declared = named_slots(file.source).enumerate().filter_map(|(slot, (name, field))| {
            // The first step of a field's path is the top-level member that it reads.
            let (RecordPart::Payload, [PathStep::Name(step), rest @ ..]) = (field.from, &*field.path) else {
                return None;
            };
            // `constants` are the `name=value` folders. A value is converted to the type that the field needs.
            let folder = file.input.constants.iter().find(|(folder_name, _)| names::are_alike(folder_name, step));
            let constant = folder.and_then(|(_, value)| value.clone()).map(|value| {
                FieldUse::of(file.plan, file.id, file.source, slot).typed(TableCell::Text(value.into()), field)
            });
            let reads_whole_member = rest.is_empty();
            let field_name = (is_tabular && reads_whole_member).then_some(name);
            Some(Self { name: step, key: format!("\"{step}\":"), field: field_name, constant })
        });
        declared.collect()
    }
}

impl<'a> AddedMembers<'a> {
    /// `first` is the file's first row. `is_tabular` means that the file is a JSON array of rows, whose names are
    /// matched as loosely as CSV columns, without a warning.
    pub(super) fn new(
        file: &EventFile<'a>,
        first: &JsonMembers<'_>,
        is_tabular: bool,
        feed: &mut EventFeed<'_, '_>,
    ) -> anyhow::Result<Self> {
        let added = Self { declared: DeclaredMember::all(file, is_tabular), expects_additions: false };

        for member in added.declared.iter().filter(|member| !is_tabular && !first.contains_key(member.name)) {
            if let Some(alias) = added.alias(member, first) {
                let warning = format!("`{alias}` is read as `{}`; in a topic, names must match exactly", member.name);
                feed.warn(file.path(), warning)?;
            }
        }

        let expects_additions = !added.missing_in(first).is_empty();
        Ok(Self { expects_additions, ..added })
    }

    /// The undeclared member of `row` whose name resembles the name of `member` or of its field.
    fn alias<'r>(&self, member: &DeclaredMember<'_>, row: &'r JsonMembers<'_>) -> Option<&'r String> {
        let unused = row.keys().filter(|name| self.declared.iter().all(|declared| declared.name != *name));
        let find = |name: &str| {
            let position = names::find(unused.clone(), name)?;
            unused.clone().nth(position)
        };
        find(member.name).or_else(|| find(member.field?))
    }

    /// The declared members that `row` lacks and for which a value is available.
    fn missing_in<'r>(&'r self, row: &JsonMembers<'r>) -> Vec<(&'r str, TableCell<'r>)> {
        let missing = self.declared.iter().filter(|member| !row.contains_key(member.name));
        let value = |member: &'r DeclaredMember<'a>| match self.alias(member, row) {
            // `Nested` holds JSON text, which is written out unchanged.
            Some(alias) => Some(TableCell::Nested(row[alias].get().into())),
            None => member.constant.clone(),
        };
        missing.filter_map(|member| Some((member.name, value(member)?))).collect()
    }

    /// Whether the top level of `payload` has all declared members. Unusual spacing or escapes give a false negative,
    /// which only costs time.
    fn has_all_members(&self, payload: &str) -> bool {
        if self.declared.is_empty() {
            return true;
        }

        // The text between the first `{` and the second has only top-level keys, so most rows need only a substring
        // search there.
        let flat_part = payload.split('{').nth(1).unwrap_or_default();
        self.declared.iter().all(|member| flat_part.contains(&member.key) || has_top_level_key(payload, &member.key))
    }

    /// The payload with the added members, or `None` if none are added. Every row is checked, because writers such as
    /// Spark omit null members, so the first row need not show all names.
    pub(super) fn extend(&self, payload: &str) -> Option<String> {
        if !self.expects_additions && self.has_all_members(payload) {
            return None;
        }

        let row = members(payload).ok()?;
        let added = self.missing_in(&row);
        if added.is_empty() {
            return None;
        }
        let existing = row.iter().map(|(name, value)| (name.as_str(), TableCell::Nested(value.get().into())));
        Some(json_object(added.into_iter().chain(existing)))
    }
}

/// Whether a JSON object has `key`, which includes its quotes and its colon, outside of nested objects.
fn has_top_level_key(object: &str, key: &str) -> bool {
    let mut depth = 0;
    let mut in_string = false;
    let mut bytes = object.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' if !in_string && depth == 1 && object[at..].starts_with(key) => return true,
            b'"' => in_string = !in_string,
            b'{' if !in_string => depth += 1,
            b'}' if !in_string => depth -= 1,
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_keys_and_values_are_not_top_level_keys() {
        let has_key = |object| has_top_level_key(object, r#""a":"#);
        assert!(has_key(r#"{"b":{"c":"\"{"},"a":1}"#));
        assert!(!has_key(r#"{"b":[{"c":"}","a":1}],"d":"a"}"#));
    }
}
