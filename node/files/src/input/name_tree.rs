//! Adds the declared spelling of nested JSON members, because the decoder matches names exactly. An *alias* is an
//! undeclared member whose name is like a declared one. JSON that is held in a text is left as written.

mod other_names;
mod unread_names;

use featuregrid_protocol::plan::{PathStep, RecordPart, SourcePlan};
use serde_json::value::RawValue;

pub(crate) use self::other_names::{NameForm, OtherName};
pub use self::unread_names::UnreadNames;
use super::cell::{TableCell, json_object};
use super::{members, names};

/// The names that paths expect in a JSON value. All items of a list share their names.
#[derive(Default)]
pub struct NameTree {
    children: Vec<(String, Self)>,
}

impl NameTree {
    /// The names that `source` reads below the path `parent`.
    pub fn below(source: &SourcePlan, parent: &[PathStep]) -> Self {
        let fields = source.slots().chain(source.files().and_then(|files| files.created_timestamp.as_ref()));
        let paths = fields.filter(|field| field.from == RecordPart::Payload).map(|field| &field.path[..]);
        let mut tree = Self::default();
        for path in paths.chain(source.explode.as_deref()).filter_map(|path| path.strip_prefix(parent)) {
            tree.insert(path.iter().filter_map(PathStep::name));
        }
        tree
    }

    pub(crate) fn insert<'n>(&mut self, mut path: impl Iterator<Item = &'n str>) {
        let Some(name) = path.next() else { return };
        let at = self.children.iter().position(|(known, _)| known == name).unwrap_or(self.children.len());
        if at == self.children.len() {
            self.children.push((name.to_owned(), Self::default()));
        }
        self.children[at].1.insert(path);
    }

    fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|(known, _)| known == name).map(|(_, child)| child)
    }

    /// Adds the declared names inside a cell of `column`. Fails if a name is ambiguous.
    #[inline]
    pub fn complete_cell<'a>(&self, column: &str, cell: TableCell<'a>) -> anyhow::Result<TableCell<'a>> {
        if let TableCell::Nested(json) = &cell
            && let Some(child) = self.child(column)
            && let Some(completed) = child.complete(json)?
        {
            return Ok(TableCell::Nested(completed.into()));
        }
        Ok(cell)
    }

    /// Repeats each alias under the declared name. Returns `None` if nothing is added, and fails if a name is ambiguous.
    pub(crate) fn complete(&self, json: &str) -> anyhow::Result<Option<String>> {
        if self.children.is_empty() || !self.may_have_alias(json) {
            Ok(None)
        } else if json.trim_ascii_start().starts_with('[') {
            self.complete_list(json)
        } else {
            self.complete_object(json)
        }
    }

    /// Scans the keys without parsing or allocating. A false positive only costs time.
    pub(crate) fn may_have_alias(&self, json: &str) -> bool {
        let before_colons = json.match_indices(':').map(|(at, _)| json[..at].trim_ascii_end());
        let mut keys = before_colons.filter_map(|text| text.strip_suffix('"')?.rsplit_once('"'));
        keys.any(|(before, key)| before.ends_with('\\') || key.contains('\\') || self.has_other_spelling(key))
    }

    fn has_other_spelling(&self, key: &str) -> bool {
        self.children
            .iter()
            .any(|(name, child)| (name != key && names::are_alike(name, key)) || child.has_other_spelling(key))
    }

    /// The key that holds the declared `name`: the name itself, or its alias. Fails if the name is ambiguous.
    fn key_for<'k>(&self, name: &str, keys: impl Iterator<Item = &'k String>) -> anyhow::Result<Option<&'k str>> {
        names::find_member(keys.map(String::as_str).filter(|key| *key == name || self.child(key).is_none()), name)
    }

    fn complete_list(&self, json: &str) -> anyhow::Result<Option<String>> {
        let Some(items) = list_items(json) else { return Ok(None) };
        let completed = items.iter().map(|item| self.complete(item.get())).collect::<anyhow::Result<Vec<_>>>()?;
        if completed.iter().all(Option::is_none) {
            return Ok(None);
        }
        let texts: Vec<&str> =
            completed.iter().zip(items).map(|(new, old)| new.as_deref().unwrap_or(old.get())).collect();
        Ok(Some(format!("[{}]", texts.join(","))))
    }

    fn complete_object(&self, json: &str) -> anyhow::Result<Option<String>> {
        let Ok(object) = members(json) else { return Ok(None) };
        let mut changed: Vec<(&str, String)> = Vec::new();
        for (name, child) in &self.children {
            let name = name.as_str();
            let Some(key) = self.key_for(name, object.keys())? else { continue };
            let inner = object[key].get();
            let value = child.complete(inner)?.or_else(|| (key != name).then(|| inner.to_owned()));
            changed.extend(value.map(|value| (name, value)));
        }
        if changed.is_empty() {
            return Ok(None);
        }

        let existing = object.iter().map(|(key, value)| (key.as_str(), value.get()));
        let unchanged = existing.filter(|(key, _)| changed.iter().all(|(name, _)| name != key));
        let all = unchanged.chain(changed.iter().map(|(name, value)| (*name, value.as_str())));
        Ok(Some(json_object(all.map(|(key, text)| (key, TableCell::Nested(text.into()))))))
    }
}

fn list_items(json: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(json).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree() -> NameTree {
        let mut tree = NameTree::default();
        tree.insert("items.id".split('.'));
        tree
    }

    #[test]
    fn each_item_of_a_list_gets_the_declared_name() {
        let completed = tree().complete(r#"{"items":[{"id":1},null,{"ID" : 2.50}]}"#).unwrap().unwrap();
        assert_eq!(completed, r#"{"items":[{"id":1},null,{"ID":2.50,"id":2.50}]}"#);
    }

    #[test]
    fn exact_rows_are_not_parsed() {
        assert!(!tree().may_have_alias(r#"{"items":[{"id":1},{"other":"ID"}]}"#));
    }

    #[test]
    fn json_in_a_text_stays_as_written() {
        let text = TableCell::Text(r#"{"ID":1}"#.into());
        assert_eq!(tree().complete_cell("items", text.clone()).unwrap(), text);
        assert_eq!(tree().complete(r#"{"items":"{\"ID\":1}"}"#).unwrap(), None);
    }

    #[test]
    fn ambiguous_members_of_a_cell_are_refused() {
        let error = tree().complete_cell("items", TableCell::Nested(r#"{"Id":1,"ID":2}"#.into())).unwrap_err();
        assert!(error.to_string().contains("`ID`, `Id`"));
    }
}
