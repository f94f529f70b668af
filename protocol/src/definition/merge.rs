//! Merges files to one tree. Its locations count through all files, so that an error can name its own.

use std::collections::BTreeSet;

use super::shape::YamlSection;
use super::variables::{FileVariables, VariableValues};
use super::{document, metadata, objects};
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector, FileStart, quoted};
use crate::diagnostics::location::{LocatedText, SourceText};
use crate::yaml::{YamlNode, YamlValue};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinitionFile {
    /// For messages.
    pub name: String,
    pub text: String,
}

#[derive(Clone, Debug)]
pub(super) struct MergedFiles {
    pub(super) root: YamlNode,
    /// The names that any file declares.
    pub(super) variables: BTreeSet<String>,
    /// The `owner` at the top of each file that has one.
    pub(super) owners: Vec<LocatedText>,
    /// Whether a file has one of these two keys, and so cannot be stored as it is.
    pub(super) has_resolved_keys: bool,
    /// The texts of all files in a row.
    pub(super) text: String,
    pub(super) starts: Vec<FileStart>,
    lines: usize,
}

impl MergedFiles {
    pub(super) fn new(files: &[DefinitionFile], values: &VariableValues, errors: &mut ErrorCollector) -> Self {
        let mut merged = Self {
            root: objects::empty_tree(),
            variables: BTreeSet::new(),
            owners: Vec::new(),
            has_resolved_keys: false,
            text: String::new(),
            starts: Vec::new(),
            lines: 0,
        };
        let mut inserted = 0;
        for file in files {
            let Some(mut root) = merged.parse(&file.name, &file.text, errors) else { continue };
            merged.has_resolved_keys |= root.member("variables").or(root.member("owner")).is_some();
            if let Some(variables) =
                root.take_member("variables").and_then(|it| FileVariables::declare(&it, values, errors))
            {
                variables.substitute(&mut root, &mut inserted, errors);
                merged.variables.extend(variables.0.into_keys());
            }
            if let Some(owner) = root.take_member("owner").and_then(|node| node.word("`owner`", errors)) {
                metadata::label(&owner, "an owner", errors);
                add_owner(&mut root, &owner);
                merged.owners.push(owner);
            }
            merged.add(&root, errors);
        }
        merged
    }

    /// Gives the file its lines. Returns `None` if it is empty or no map.
    pub(super) fn parse(&mut self, name: &str, text: &str, errors: &mut ErrorCollector) -> Option<YamlNode> {
        let text = text.trim_start_matches('\u{feff}');
        let start = FileStart { name: name.to_owned(), lines_before: self.lines };
        errors.files.push(start.clone());
        self.starts.push(start);
        let root = document::parse_after(text, self.lines, errors);
        // An error at the end of a file is in the line after its last.
        let padded = format!("{text}\n\n");
        self.lines += SourceText::new(&padded).line_count();
        self.text += &padded;
        root.filter(|root| !root.is_empty() && YamlSection::open(root, root.at, "the file", errors).is_some())
    }

    pub(super) fn add(&mut self, file: &YamlNode, errors: &mut ErrorCollector) {
        let Some(entries) = self.root.entries_mut() else { return };
        for (key, value) in file.entries() {
            let is_section = objects::section(&key.value).is_some();
            if is_section && YamlSection::open(value, key.at, quoted(&key.value), errors).is_none() {
                continue;
            }
            match entries.iter_mut().find(|(known, _)| known.value == key.value) {
                None => entries.push((key.clone(), value.clone())),
                Some((_, YamlNode { value: YamlValue::Map(known), .. })) if is_section => {
                    for (name, node) in value.entries() {
                        match known.iter().find(|(first, _)| first.value == name.value) {
                            Some((first, _)) => document::report_duplicate(name, first.at, errors),
                            None => known.push((name.clone(), node.clone())),
                        }
                    }
                }
                Some((_, first)) if key.value == "project" && first.text() != value.text() => {
                    let other = quoted(first.text().unwrap_or_default());
                    errors.add(
                        value.at,
                        format!(
                            "`project` is {other} in {}; write the same, or remove one",
                            errors.line_name(first.at)
                        ),
                    );
                }
                // The compiler reports an unknown key.
                Some(_) => {}
            }
        }
        entries.sort_by_key(|(key, _)| objects::rank(&key.value));
    }

    pub(super) fn error_collector(&self) -> ErrorCollector {
        let mut errors = ErrorCollector::default();
        errors.files.clone_from(&self.starts);
        errors
    }

    /// `name` is that of all files together.
    pub(super) fn check(&self, errors: ErrorCollector, name: &str) -> Result<(), DefinitionErrors> {
        if errors.is_empty() { Ok(()) } else { Err(errors.finish(name, &SourceText::new(&self.text))) }
    }
}

/// Gives `owner` to the objects that have none.
fn add_owner(root: &mut YamlNode, owner: &LocatedText) {
    let key = |name: &str| LocatedText { at: owner.at, value: name.to_owned() };
    let sections = root.entries_mut().into_iter().flatten().filter(|(key, _)| objects::section(&key.value).is_some());
    for (section, objects) in sections {
        for (_, object) in objects.entries_mut().into_iter().flatten().filter(|(_, it)| it.member("owner").is_none()) {
            if section.value == "feature_services" && object.entries().is_empty() {
                object.value = YamlValue::Map(vec![(key("features"), object.clone())]);
            }
            if let Some(entries) = object.entries_mut() {
                entries.insert(0, (key("owner"), YamlNode::of_text(owner.at, owner.value.clone())));
            }
        }
    }
}
