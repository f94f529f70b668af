//! Adds missing members to the JSON payloads of a file before they are decoded. The value comes from a member with a
//! similar name, or from a `name=value` folder in the file's path.
//!
//! For example, take a field `total` with the path `amount`. The field reads the member `amount`. If a row lacks that
//! member, the value comes from its *alias* `Amount`, in a tabular file also from `total`, or else from a folder such
//! as `amount=5`. A path such as `order.total` may have an alias at each step, or be a single flat key.

use featuregrid_actors::decode::quote_non_finite;
use featuregrid_protocol::plan::{PathStep, ReadingVersion, RecordPart};

use super::EventFile;
use super::columns::{FieldUse, named_slots};
use super::json::JsonMembers;
use crate::input::cell::{TableCell, json_object};
use crate::input::name_tree::{NameTree, OtherName};
use crate::input::{members, names};

/// Members that the definitions declare, and that a payload has under another name or in a folder name.
#[derive(Default)]
pub(super) struct AddedMembers<'a> {
    declared: Vec<DeclaredMember<'a>>,
    nested: NameTree,
    /// Whether a path leads through a list, where `has_all_members` does not look.
    reads_lists: bool,
    /// Whether the first row needs added members. Later rows then probably do too, so `extend` parses each row without
    /// trying the quick check `has_all_members`.
    expects_additions: bool,
    /// Whether the source accepts a bare `NaN` or `Infinity`.
    is_lenient: bool,
}

pub(super) struct DeclaredMember<'a> {
    pub(super) name: &'a str,
    /// The steps of the field's path before any list index, beginning with `name`.
    pub(super) path: Vec<&'a str>,
    /// Each step as a JSON key: `"name":`.
    keys: Vec<String>,
    /// The dotted top-level name that may stand for a whole nested path.
    flat_name: Option<String>,
    /// The name of the field that reads the member. A row of a tabular file that lacks the member may use this name.
    pub(super) field: Option<&'a str>,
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

            let path: Vec<&str> = field.path.iter().map_while(PathStep::name).collect();
            let is_exploded = file.source.explode.as_deref().is_some_and(|list| field.path.starts_with(list));
            let reads_whole_member = rest.is_empty();
            let can_be_flat = !reads_whole_member && !is_exploded && path.len() == field.path.len();
            let flat_name = can_be_flat.then(|| path.join("."));
            let field_name = (is_tabular && (reads_whole_member || can_be_flat)).then_some(name);
            Some(Self { name: step, keys: json_keys(&path), path, flat_name, field: field_name, constant })
        });
        declared.collect()
    }

    /// Whether `row` has the first step of the path or the flat name, in any spelling.
    pub(super) fn is_in(&self, row: &JsonMembers<'_>) -> bool {
        let is_flat_name = |key: &str| self.flat_name.as_ref().is_some_and(|flat| names::are_alike(key, flat));
        row.keys().any(|key| names::are_alike(key, self.name) || is_flat_name(key))
    }
}

impl<'a> AddedMembers<'a> {
    /// `first` is the file's first row. `is_tabular` means that the file is a JSON array of rows, whose names are
    /// matched as loosely as CSV columns.
    pub(super) fn new(file: &EventFile<'a>, first: &JsonMembers<'_>, is_tabular: bool) -> Self {
        let has_index = file.source.slots().any(|field| field.path.iter().any(|step| step.name().is_none()));
        let added = Self {
            declared: DeclaredMember::all(file, is_tabular),
            nested: NameTree::below(file.source, &[]),
            reads_lists: has_index || file.source.explode.is_some(),
            expects_additions: false,
            is_lenient: file.source.event_timestamp.rules.reading == ReadingVersion::Two,
        };

        let expects_additions = added.missing_in(first).is_ok_and(|missing| !missing.is_empty());
        Self { expects_additions, ..added }
    }

    pub(super) fn declared(&self) -> &[DeclaredMember<'a>] {
        &self.declared
    }

    pub(super) fn other_names(&self, payload: &str) -> Vec<OtherName> {
        self.nested.other_names(payload)
    }

    /// The top-level keys of `payload` that are read as a whole nested path. `row` has the members of `payload`.
    pub(super) fn used_flat_keys<'r>(&self, payload: &str, row: &'r JsonMembers<'_>) -> Vec<&'r str> {
        // An ambiguous name is reported with its line when the row is read.
        let Ok(Some(extended)) = self.extend(payload) else { return Vec::new() };
        let respelled = self.nested.complete(payload).ok().flatten();
        let without_flat_keys = respelled.as_deref().unwrap_or(payload);

        let is_added = |keys: &[String]| !has_path(without_flat_keys, keys) && has_path(&extended, keys);
        let added = self.declared.iter().filter(|member| is_added(&member.keys));
        added.filter_map(|member| self.alias(&member.flat_name, row).ok().flatten()).collect()
    }

    /// The undeclared member of `object` that resembles the earliest of the `wanted` names.
    /// Fails if several members fit equally well.
    pub(super) fn alias<'r>(
        &self,
        wanted: impl IntoIterator<Item = impl AsRef<str>>,
        object: &'r JsonMembers<'_>,
    ) -> anyhow::Result<Option<&'r str>> {
        let is_declared = |key: &str| self.declared.iter().any(|member| member.name == key);
        for name in wanted {
            let keys = object.keys().map(String::as_str).filter(|key| !is_declared(key));
            if let Some(alias) = names::find_member(keys, name.as_ref())? {
                return Ok(Some(alias));
            }
        }
        Ok(None)
    }

    /// The declared top-level members that `row` lacks and for which a value is available.
    fn missing_in<'r>(&'r self, row: &JsonMembers<'r>) -> anyhow::Result<Vec<(&'r str, TableCell<'r>)>> {
        let mut missing = Vec::new();
        for member in self.declared.iter().filter(|member| !row.contains_key(member.name)) {
            // The name of a field with a nested path stands for that whole path, which `extend` adds.
            let field = member.field.filter(|_| member.flat_name.is_none());
            let value = match self.alias([member.name].into_iter().chain(field), row)? {
                // `Nested` holds JSON text, which is written out unchanged.
                Some(alias) => Some(TableCell::Nested(row[alias].get().into())),
                None => member.constant.clone(),
            };
            missing.extend(value.map(|value| (member.name, value)));
        }
        Ok(missing)
    }

    /// Whether `payload` has all declared paths. Unusual spacing or escapes give a false negative, which only costs
    /// time.
    fn has_all_members(&self, payload: &str) -> bool {
        if self.declared.is_empty() {
            return true;
        }

        // The text between the first `{` and the second has only top-level keys, so most rows need only a substring
        // search there.
        let flat_part = payload.split('{').nth(1).unwrap_or_default();
        self.declared.iter().all(|member| match member.keys.as_slice() {
            [key] if flat_part.contains(key.as_str()) => true,
            keys => has_path(payload, keys),
        })
    }

    /// The payload with the added members, or `None` if none are added. Every row is checked, because writers such as
    /// Spark omit null members, so the first row need not show all names. Fails if a name is ambiguous.
    pub(super) fn extend(&self, payload: &str) -> anyhow::Result<Option<String>> {
        let has_all_members = !self.expects_additions && self.has_all_members(payload);
        if has_all_members && !(self.reads_lists && self.nested.may_have_alias(payload)) {
            return Ok(None);
        }

        // Only valid JSON can be split into members, so the decoder's repair comes first.
        let repaired = if self.is_lenient { quote_non_finite(payload) } else { None };
        let payload = repaired.as_deref().unwrap_or(payload);
        if has_all_members {
            return self.nested.complete(payload);
        }

        let Ok(row) = members(payload) else { return self.nested.complete(payload) };
        let added = self.missing_in(&row)?;
        let existing = row.iter().map(|(name, value)| (name.as_str(), TableCell::Nested(value.get().into())));
        let mut extended = if added.is_empty() { None } else { Some(json_object(added.into_iter().chain(existing))) };
        extended = self.nested.complete(extended.as_deref().unwrap_or(payload))?.or(extended);

        for member in &self.declared {
            let Some(flat_name) = member.flat_name.as_deref() else { continue };
            let field = member.field.filter(|_| !member.is_in(&row));
            let current = extended.as_deref().unwrap_or(payload);
            if !has_path(current, &member.keys)
                && let Some(alias) = self.alias([flat_name].into_iter().chain(field), &row)?
            {
                extended = add_path(current, &member.path, row[alias].get()).or(extended);
            }
        }
        Ok(extended)
    }
}

/// Adds `path` with `flat_value` to the object `json`. Returns `None` if another value is in the way.
fn add_path(json: &str, path: &[&str], flat_value: &str) -> Option<String> {
    let (&name, rest) = path.split_first()?;
    let object = members(json).ok()?;
    let value = match object.get(name).filter(|inner| inner.get() != "null") {
        Some(inner) => add_path(inner.get(), rest, flat_value)?,
        None if rest.is_empty() => flat_value.to_owned(),
        None => add_path("{}", rest, flat_value)?,
    };

    let others = object.iter().map(|(key, other)| (key.as_str(), other.get())).filter(|(key, _)| *key != name);
    let all = others.chain([(name, value.as_str())]);
    Some(json_object(all.map(|(key, text)| (key, TableCell::Nested(text.into())))))
}

fn json_keys(path: &[&str]) -> Vec<String> {
    path.iter().map(|step| format!("\"{step}\":")).collect()
}

/// Whether the JSON value at the start of `json` has the nested `keys`, as far as they lead through objects. A null
/// has no keys, so that a flat name can supply them.
fn has_path(json: &str, keys: &[String]) -> bool {
    let [key, inner @ ..] = keys else { return true };
    match json.trim_ascii_start() {
        object if object.starts_with('{') => {
            after_top_level_key(object, key).is_some_and(|value| has_path(value, inner))
        }
        other => !other.starts_with("null"),
    }
}

/// The text after `key`, which includes its quotes and its colon, if the object at the start of `json` has that key
/// outside of nested objects.
fn after_top_level_key<'j>(json: &'j str, key: &str) -> Option<&'j str> {
    let mut depth = 0;
    let mut in_string = false;
    let mut bytes = json.bytes().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' if !in_string && depth == 1 && json[at..].starts_with(key) => return Some(&json[at + key.len()..]),
            b'"' => in_string = !in_string,
            b'{' if !in_string => depth += 1,
            b'}' if !in_string && depth == 1 => break,
            b'}' if !in_string => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_keys_and_values_are_not_top_level_keys() {
        let has_key = |object| after_top_level_key(object, r#""a":"#).is_some();
        assert!(has_key(r#"{"b":{"c":"\"{"},"a":1}"#));
        assert!(!has_key(r#"{"b":[{"c":"}","a":1}],"d":"a"}"#));
    }

    fn declare(paths: &[&'static str]) -> AddedMembers<'static> {
        let declared = paths.iter().copied().map(|dotted| {
            let path: Vec<&str> = dotted.split('.').collect();
            let flat_name = (path.len() > 1).then(|| dotted.to_owned());
            DeclaredMember { name: path[0], keys: json_keys(&path), path, flat_name, field: None, constant: None }
        });
        let mut nested = NameTree::default();
        for path in paths {
            nested.insert(path.split('.'));
        }
        AddedMembers { declared: declared.collect(), nested, ..AddedMembers::default() }
    }

    #[test]
    fn nested_paths_match_in_any_case_and_as_flat_keys() {
        for row in [
            r#"{"order":{"Total":5},"other":{"total":9}}"#,
            r#"{"Order": {"Total": 5, "ID": 1}}"#,
            r#"{"Order.Total":5}"#,
            r#"{"order.total":5,"order":{"id":1}}"#,
            r#"{"order":null,"order.total":5}"#,
        ] {
            let extended = declare(&["order.total", "order.id"]).extend(row).unwrap().unwrap();
            let value: serde_json::Value = serde_json::from_str(&extended).unwrap();
            assert_eq!(value["order"]["total"], 5, "{row}");
        }
    }

    #[test]
    fn declared_members_are_not_aliases() {
        assert_eq!(declare(&["k.t", "k.T"]).extend(r#"{"k":{"T":5}}"#).unwrap(), None);
    }

    #[test]
    fn ambiguous_names_are_refused_unless_one_is_exact() {
        let added = declare(&["id", "order.id"]);
        for row in [r#"{"Id":5,"ID":9}"#, r#"{"order":{"Id":5,"ID":9}}"#] {
            assert!(added.extend(row).unwrap_err().to_string().contains("`ID`, `Id`"), "{row}");
        }
        assert_eq!(added.extend(r#"{"id":1,"Id":5,"ID":9}"#).unwrap(), None);
    }
}
