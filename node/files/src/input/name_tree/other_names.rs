//! Finds the members of a JSON value that resemble a declared path without matching it exactly.

use arrow_schema::DataType;

use super::{NameTree, list_items};
use crate::input::cell::{json_in_text, resembles_null};
use crate::input::{members, names};

/// A member that resembles a declared path. Both paths are written with dots, and without list indexes.
pub(crate) struct OtherName {
    pub(crate) form: NameForm,
    pub(crate) written: String,
    pub(crate) declared: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum NameForm {
    /// Another spelling of one step, which is read.
    Alias,
    /// Another spelling in JSON that is held in a text, which is not read.
    AliasInText,
    /// Another spelling with a value, beside the exact name without one. The exact name is read.
    Shadowed,
    /// One key for several steps, such as `order.total`, in an object that has no nested value there.
    Dotted,
}

impl OtherName {
    /// Says why the member is not read, and what to do. Returns `None` for an alias, which is read.
    pub(crate) fn why_unread(&self) -> Option<String> {
        let reason = match self.form {
            NameForm::Alias => return None,
            NameForm::AliasInText => "names inside a text must match exactly",
            NameForm::Shadowed => "the exact name is read even where it has no value, so merge the two",
            NameForm::Dotted => "one of its keys contains a dot, so write that key as nested objects",
        };
        Some(format!("`{}` is not read as the path `{}`; {reason}", self.written, self.declared))
    }

    /// The same member, as seen from the object that has it under `key`.
    pub(crate) fn inside(self, key: &str, declared: &str) -> Self {
        Self { written: format!("{key}.{}", self.written), declared: format!("{declared}.{}", self.declared), ..self }
    }
}

impl NameTree {
    pub(crate) fn other_names(&self, json: &str) -> Vec<OtherName> {
        if self.children.is_empty() {
            return Vec::new();
        }
        if let Some(text) = json_in_text(json) {
            return self.other_names_in_text(&text);
        }
        match list_items(json) {
            Some(items) => items.iter().flat_map(|item| self.other_names(item.get())).collect(),
            None => self.other_names_in_object(json),
        }
    }

    /// Like `other_names`, for JSON that was held in a text.
    pub(crate) fn other_names_in_text(&self, json: &str) -> Vec<OtherName> {
        let mut found = self.other_names(json);
        for name in found.iter_mut().filter(|name| name.form == NameForm::Alias) {
            name.form = NameForm::AliasInText;
        }
        found
    }

    fn other_names_in_object(&self, json: &str) -> Vec<OtherName> {
        let object = members(json).unwrap_or_default();
        let undeclared = || object.iter().filter(|(key, _)| self.child(key).is_none());
        let mut found = Vec::new();

        for (name, child) in &self.children {
            let Ok(Some(key)) = self.key_for(name, object.keys()) else { continue };
            let value = object[key].get();
            if key != name {
                found.push(OtherName { form: NameForm::Alias, written: key.to_owned(), declared: name.clone() });
            }
            found.extend(child.other_names(value).into_iter().map(|inner| inner.inside(key, name)));

            for (other, other_value) in undeclared().filter(|(other, _)| names::are_alike(other, name)) {
                let is_lost = |path: &Vec<&str>| has_value(other_value.get(), path) && !has_value(value, path);
                if child.leaves().iter().any(is_lost) {
                    found.push(OtherName { form: NameForm::Shadowed, written: other.clone(), declared: name.clone() });
                }
            }
        }

        for (key, value) in undeclared().filter(|(key, _)| key.contains('.')) {
            if let Some(steps) = self.declared_steps(key)
                && has_value(value.get(), &[])
                && !has_value(json, &steps)
            {
                found.push(OtherName { form: NameForm::Dotted, written: key.clone(), declared: steps.join(".") });
            }
        }
        found
    }

    /// The paths that end in this tree.
    fn leaves(&self) -> Vec<Vec<&str>> {
        if self.children.is_empty() {
            return vec![Vec::new()];
        }
        let mut paths = Vec::new();
        for (name, child) in &self.children {
            paths.extend(child.leaves().into_iter().map(|rest| [vec![name.as_str()], rest].concat()));
        }
        paths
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

    /// Whether a value of type `kind` can have a member that resembles a path and is not read.
    pub(crate) fn may_have_unread_names(&self, kind: &DataType) -> bool {
        if self.children.is_empty() {
            return false;
        }
        match kind {
            DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
                self.may_have_unread_names(item.data_type())
            }
            DataType::Struct(fields) => {
                let has_dotted_name = fields.iter().any(|field| field.name().contains('.'));
                let is_doubtful = |(name, child): &(String, Self)| {
                    let alike: Vec<_> = fields.iter().filter(|field| names::are_alike(field.name(), name)).collect();
                    alike.len() > 1 || alike.iter().any(|field| child.may_have_unread_names(field.data_type()))
                };
                has_dotted_name || self.children.iter().any(is_doubtful)
            }
            // The names in a map or a text are not part of the type.
            _ => true,
        }
    }
}

/// Whether `json`, or an item of it, has a value other than null at `path`, in any spelling.
fn has_value(json: &str, path: &[&str]) -> bool {
    let [step, rest @ ..] = path else { return !resembles_null(json.as_bytes()) };
    if let Some(text) = json_in_text(json) {
        return has_value(&text, path);
    }
    if let Some(items) = list_items(json) {
        return items.iter().any(|item| has_value(item.get(), path));
    }
    let object = members(json).unwrap_or_default();
    object.iter().any(|(key, inner)| names::are_alike(key, step) && has_value(inner.get(), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn other_names(json: &str) -> Vec<OtherName> {
        let mut tree = NameTree::default();
        tree.insert("items.id".split('.'));
        tree.other_names(json)
    }

    fn forms(json: &str) -> Vec<NameForm> {
        other_names(json).iter().map(|name| name.form).collect()
    }

    #[test]
    fn aliases_are_listed_with_their_declared_paths() {
        let found = other_names(r#"{"Items":[{"id":1,"ID":3},{"Id":2}]}"#);
        let pairs: Vec<_> = found.iter().map(|name| (name.written.as_str(), name.declared.as_str())).collect();
        assert_eq!(pairs, [("Items", "items"), ("Items.Id", "items.id")]);
    }

    #[test]
    fn dotted_key_is_listed_only_if_it_has_the_only_value() {
        assert_eq!(forms(r#"{"items":"a","Items.id":1,"items.other":2}"#), [NameForm::Dotted]);
        assert_eq!(forms(r#"{"items":{"id":1},"items.id":1}"#), []);
        assert_eq!(forms(r#"{"items.id":null}"#), []);
    }

    #[test]
    fn other_spelling_is_shadowed_only_if_it_has_the_only_value() {
        assert_eq!(forms(r#"{"items":{"id":null},"Items":[{"id":1}]}"#), [NameForm::Shadowed]);
        assert_eq!(forms(r#"{"items":{"id":null,"ID":1}}"#), [NameForm::Shadowed]);
        assert_eq!(forms(r#"{"items":{"id":1},"Items":{"id":2}}"#), []);
        assert_eq!(forms(r#"{"items":null,"Items":{"other":2}}"#), []);
    }

    #[test]
    fn text_in_place_of_null_is_not_a_value() {
        assert_eq!(forms(r#"{"items":{"id":"","ID":1}}"#), [NameForm::Shadowed]);
        assert_eq!(forms(r#"{"items":{"id":"NaN"},"items.id":1}"#), [NameForm::Dotted]);
        assert_eq!(forms(r#"{"items":{"id":"","ID":""}}"#), []);
    }

    #[test]
    fn text_may_contain_the_bare_words_that_python_writes() {
        assert_eq!(forms(r#"{"items":"{\"id\":NaN,\"ID\":1}"}"#), [NameForm::Shadowed]);
        assert_eq!(forms(r#"{"items":"{\"ID\":1,\"ratio\":-Infinity}"}"#), [NameForm::AliasInText]);
    }

    #[test]
    fn alias_in_a_text_is_unread() {
        assert_eq!(forms(r#"{"items":"\"{\\\"ID\\\":1}\""}"#), [NameForm::AliasInText]);
        assert_eq!(forms(r#"{"items":"{\"ID\":1}"}"#), [NameForm::AliasInText]);
        assert_eq!(forms(r#"{"items":"{\"id\":1}"}"#), []);
    }
}
