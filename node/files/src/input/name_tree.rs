//! Adds the declared spelling of nested JSON members, because the decoder matches names exactly. An *alias* is an
//! undeclared member whose name is like a declared one. JSON that is held in a text is left as written.

use featuregrid_protocol::plan::{PathStep, RecordPart, SourcePlan};
use serde_json::value::RawValue;

use super::cell::{TableCell, json_object};
use super::{members, names};

/// The names that paths expect in a JSON value. All items of a list share their names.
#[derive(Default)]
pub struct NameTree {
    children: Vec<(String, Self)>,
}

/// A member that stands for a declared path. Both paths are written with dots, and without list indexes.
pub(crate) struct OtherName {
    pub(crate) form: NameForm,
    pub(crate) written: String,
    pub(crate) declared: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameForm {
    /// Another spelling of one step, which `complete` repeats under the declared name.
    Alias,
    /// One key for several steps, such as `order.total`, in an object that has no nested value there.
    Dotted,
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

    /// The members of `json` that stand for a declared path under another name.
    pub(crate) fn other_names(&self, json: &str) -> Vec<OtherName> {
        if self.children.is_empty() {
            return Vec::new();
        }
        if let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) {
            return items.iter().flat_map(|item| self.other_names(item.get())).collect();
        }

        let object = members(json).unwrap_or_default();
        let mut found = Vec::new();
        for (name, child) in &self.children {
            let Ok(Some(key)) = self.key_for(name, object.keys()) else { continue };
            if key != name {
                found.push(OtherName { form: NameForm::Alias, written: key.to_owned(), declared: name.clone() });
            }
            for OtherName { form, written, declared } in child.other_names(object[key].get()) {
                let written = format!("{key}.{written}");
                found.push(OtherName { form, written, declared: format!("{name}.{declared}") });
            }
        }
        for (key, value) in object.iter().filter(|(key, _)| key.contains('.') && self.child(key).is_none()) {
            if let Some(steps) = self.declared_steps(key)
                && value.get() != "null"
                && !has_value(json, &steps)
            {
                found.push(OtherName { form: NameForm::Dotted, written: key.clone(), declared: steps.join(".") });
            }
        }
        found
    }

    /// The declared spelling of each step of the path `dotted`, if the tree has such a path.
    fn declared_steps(&self, dotted: &str) -> Option<Vec<&str>> {
        let mut tree = self;
        let mut steps = Vec::new();
        for step in dotted.split('.') {
            let (name, child) = tree.children.iter().find(|(name, _)| names::are_alike(name, step))?;
            steps.push(name.as_str());
            tree = child;
        }
        Some(steps)
    }

    /// The key that holds the declared `name`: the name itself, or its alias. Fails if the name is ambiguous.
    fn key_for<'k>(&self, name: &str, keys: impl Iterator<Item = &'k String>) -> anyhow::Result<Option<&'k str>> {
        names::find_member(keys.map(String::as_str).filter(|key| *key == name || self.child(key).is_none()), name)
    }

    fn complete_list(&self, json: &str) -> anyhow::Result<Option<String>> {
        let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(json) else { return Ok(None) };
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

/// Whether `json` has a value other than null at `path`, in any spelling.
fn has_value(json: &str, path: &[&str]) -> bool {
    let [step, rest @ ..] = path else { return json != "null" };
    let object = members(json).unwrap_or_default();
    object.iter().any(|(key, inner)| names::are_alike(key, step) && has_value(inner.get(), rest))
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
    fn aliases_are_listed_with_their_declared_paths() {
        let found = tree().other_names(r#"{"Items":[{"id":1,"ID":3},{"Id":2}]}"#);
        let pairs: Vec<_> = found.iter().map(|name| (name.written.as_str(), name.declared.as_str())).collect();
        assert_eq!(pairs, [("Items", "items"), ("Items.Id", "items.id")]);
    }

    #[test]
    fn dotted_key_is_listed_only_if_it_has_the_only_value() {
        let forms = |json| tree().other_names(json).iter().map(|name| name.form).collect::<Vec<_>>();
        assert_eq!(forms(r#"{"items":"a","Items.id":1,"items.other":2}"#), [NameForm::Dotted]);
        assert_eq!(forms(r#"{"items":{"id":1},"items.id":1}"#), []);
        assert_eq!(forms(r#"{"items.id":null}"#), []);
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
