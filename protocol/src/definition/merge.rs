//! Merges several definitions files into one YAML tree, and resolves each file's `variables` and default `owner`.
//!
//! Line numbers continue from one file to the next, so the location of an error also identifies its file.

use std::collections::BTreeSet;

use super::shape::YamlSection;
use super::variables::{FileVariables, VariableValues};
use super::{document, metadata, objects};
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector, FileStart, quoted};
use crate::diagnostics::location::{LocatedText, SourceText};
use crate::yaml::{YamlNode, YamlValue};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinitionFile {
    /// The file name that messages show.
    pub name: String,
    pub text: String,
}

#[derive(Clone, Debug)]
pub(super) struct MergedFiles {
    pub(super) root: YamlNode,
    /// The names of the variables that any file declares.
    pub(super) variables: BTreeSet<String>,
    /// The `owner` at the top of each file that has one.
    pub(super) owners: Vec<LocatedText>,
    /// Whether any file has a top-level `variables` or `owner`, and so cannot be stored verbatim.
    pub(super) has_resolved_keys: bool,
    /// The concatenated texts of all files.
    pub(super) text: String,
    /// Where each file begins in `text`.
    pub(super) starts: Vec<FileStart>,
    /// The number of lines in `text`.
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

        // The size of all substituted values, which is limited across the files.
        let mut inserted_bytes = 0;
        for file in files {
            let Some(mut root) = merged.parse(&file.name, &file.text, errors) else { continue };
            if root.member("variables").is_some() || root.member("owner").is_some() {
                merged.has_resolved_keys = true;
            }

            let declarations = root.take_member("variables");
            if let Some(variables) = declarations.and_then(|node| FileVariables::declare(&node, values, errors)) {
                variables.substitute(&mut root, &mut inserted_bytes, errors);
                merged.variables.extend(variables.0.into_keys());
            }

            let owner = root.take_member("owner");
            if let Some(owner) = owner.and_then(|node| node.word("`owner`", errors)) {
                metadata::label(&owner, "an owner", errors);
                add_owner(&mut root, &owner);
                merged.owners.push(owner);
            }
            merged.add(&root, errors);
        }
        merged
    }

    /// Parses a file and assigns it the next range of line numbers. Returns `None` if the file is empty or not a map.
    pub(super) fn parse(&mut self, name: &str, text: &str, errors: &mut ErrorCollector) -> Option<YamlNode> {
        let text = text.trim_start_matches('\u{feff}');
        let start = FileStart { name: name.to_owned(), lines_before: self.lines };
        errors.files.push(start.clone());
        self.starts.push(start);
        let root = document::parse_after(text, self.lines, errors);

        // YAML locates an error at the end of a file in the line after the last. The padding keeps that line in this
        // file.
        let padded = format!("{text}\n\n");
        self.lines += SourceText::new(&padded).line_count();
        self.text += &padded;

        let root = root.filter(|root| !root.is_empty())?;
        YamlSection::open(&root, root.at, "the file", errors)?;
        Some(root)
    }

    /// Merges the tree of one file into `root`, and reports objects that are defined twice.
    pub(super) fn add(&mut self, file: &YamlNode, errors: &mut ErrorCollector) {
        let Some(entries) = self.root.entries_mut() else { return };
        for (key, value) in file.entries() {
            let is_section = objects::section(&key.value).is_some();
            // `open` reports a section that is empty or not a map.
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
                            "`project` is {other} in {}; use the same name, or remove one",
                            errors.line_name(first.at)
                        ),
                    );
                }
                // Either `project` is repeated with the same value, or the key is unknown, which the compiler reports.
                Some(_) => {}
            }
        }
        // Put `project` first, and the sections in their standard order.
        entries.sort_by_key(|(key, _)| objects::rank(&key.value));
    }

    pub(super) fn error_collector(&self) -> ErrorCollector {
        let mut errors = ErrorCollector::default();
        errors.files.clone_from(&self.starts);
        errors
    }

    /// Fails with the collected errors, if there are any. `name` refers to the whole set of files.
    pub(super) fn check(&self, errors: ErrorCollector, name: &str) -> Result<(), DefinitionErrors> {
        if errors.is_empty() { Ok(()) } else { Err(errors.finish(name, &SourceText::new(&self.text))) }
    }
}

/// Gives `owner` to the objects that have none.
fn add_owner(root: &mut YamlNode, owner: &LocatedText) {
    let key = |name: &str| LocatedText { at: owner.at, value: name.to_owned() };
    let sections = root.entries_mut().into_iter().flatten().filter(|(key, _)| objects::section(&key.value).is_some());
    for (section, objects) in sections {
        let entries = objects.entries_mut().into_iter().flatten();
        for (_, object) in entries.filter(|(_, object)| object.member("owner").is_none()) {
            // A service that is written as a plain list needs the map form to hold an owner.
            if section.value == "feature_services" && object.entries().is_empty() {
                object.value = YamlValue::Map(vec![(key("features"), object.clone())]);
            }
            if let Some(entries) = object.entries_mut() {
                entries.insert(0, (key("owner"), YamlNode::of_text(owner.at, owner.value.clone())));
            }
        }
    }
}
