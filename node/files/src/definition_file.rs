//! Reads the files and folders of definitions that a command names, and the values of their variables.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use featuregrid_base::{remark, text_file};
use featuregrid_protocol::definition::{self, DefinitionFile, DefinitionSet, VariableValues};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::wire::v1;

const NO_DEFINITIONS: &str = "there are no definitions; add a file named *.yaml (*.test.yaml, *.vars.yaml and names that begin with a dot are ignored)";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefinitionInput {
    /// Files and folders.
    pub paths: Vec<PathBuf>,
    /// Variable assignments of the form `NAME=VALUE`. These override the variable files, and a later file overrides an
    /// earlier one.
    pub assignments: Vec<String>,
    pub variable_files: Vec<PathBuf>,
    /// Whether the files define only the objects of their owning team (`--only`).
    pub is_only: bool,
}

/// The content of a [`DefinitionInput`] at the time when it was read.
#[derive(Clone, Debug)]
pub struct LoadedDefinitions {
    pub set: DefinitionSet,
    /// Warnings about empty files, and about unused values in a variable file, which several teams may share.
    pub warnings: Vec<String>,
    files: Vec<DefinitionFile>,
    values: VariableValues,
}

impl DefinitionInput {
    /// The paths as one text, for messages.
    #[must_use]
    pub fn name(&self) -> String {
        self.paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" ")
    }

    /// Reads and merges the files, and substitutes the variables.
    ///
    /// # Errors
    /// A file cannot be read, or the files cannot be merged.
    pub fn load(&self) -> anyhow::Result<LoadedDefinitions> {
        let files = self.files()?;
        let mut warnings = Vec::new();
        let (mut values, places) = self.variables(&mut warnings)?;

        let set = DefinitionSet::merge(&self.name(), &files, &values, self.is_only)?;
        let empty = files.iter().filter(|file| files.len() > 1 && file.text.trim().is_empty());
        warnings.extend(empty.map(|file| format!("{}: warning: the file is empty", file.name)));
        for name in values.keys() {
            // An unused variable is an error on the command line, but only a warning in a file.
            let Err(why) = set.require_variable(name) else { continue };
            let place = places.get(name).ok_or_else(|| anyhow!("--var {name}: {why}"))?;
            warnings.push(format!("{place}: warning: {why}"));
        }
        values.retain(|name, _| set.require_variable(name).is_ok());
        Ok(LoadedDefinitions { set, warnings, files, values })
    }

    /// Like [`Self::load`], and prints the warnings.
    pub fn load_and_warn(&self) -> anyhow::Result<LoadedDefinitions> {
        let loaded = self.load()?;
        for warning in &loaded.warnings {
            remark!("{warning}");
        }
        Ok(loaded)
    }

    /// Like [`Self::load_and_warn`], for the definitions alone.
    pub fn read(&self) -> anyhow::Result<DefinitionSet> {
        Ok(self.load_and_warn()?.set)
    }

    /// Compiles the definitions as the first plan of a cluster.
    pub fn plan(&self) -> anyhow::Result<Plan> {
        Ok(self.read()?.plan()?)
    }

    /// Returns two maps by variable name: the values, and the `FILE:LINE` of those that come from a variable file.
    fn variables(&self, warnings: &mut Vec<String>) -> anyhow::Result<(VariableValues, VariableValues)> {
        let mut values = VariableValues::new();
        let mut places = VariableValues::new();
        for path in &self.variable_files {
            let file = path.display().to_string();
            let variables = definition::read_variables(&text_file::read(path)?, &file)?;
            if variables.is_empty() {
                warnings.push(format!("{file}: warning: the file does not set any variables"));
            }
            for (name, word) in variables {
                places.insert(name.clone(), format!("{file}:{}", word.at.line));
                values.insert(name, word.value);
            }
        }

        for assignment in &self.assignments {
            let (name, value) =
                assignment.split_once('=').with_context(|| format!("--var {assignment}: write NAME=VALUE"))?;
            places.remove(name);
            values.insert(name.to_owned(), value.to_owned());
        }
        Ok((values, places))
    }

    fn files(&self) -> anyhow::Result<Vec<DefinitionFile>> {
        let mut paths = Vec::new();
        for path in &self.paths {
            let mut found = files_below(path)?;
            // Several paths may come from the shell's expansion of `*.yaml`, so they are filtered like a folder. A
            // single file may have any name.
            if path.is_dir() || self.paths.len() > 1 {
                found.retain(|file| !is_test(file) && !has_suffix(file, ".vars"));
            }
            let is_empty_folder = found.is_empty() && path.is_dir();
            ensure!(!is_empty_folder, "{}: {NO_DEFINITIONS}", path.display());
            paths.extend(found);
        }
        ensure!(!paths.is_empty(), "{}: {NO_DEFINITIONS}", self.name());

        // Skip duplicates and the variable files, whatever their names are.
        let mut seen: BTreeSet<_> = self.variable_files.iter().flat_map(|path| path.canonicalize()).collect();
        paths.retain(|path| seen.insert(path.canonicalize().unwrap_or_else(|_| path.clone())));
        paths
            .iter()
            .map(|path| Ok(DefinitionFile { name: path.display().to_string(), text: text_file::read(path)? }))
            .collect()
    }
}

impl LoadedDefinitions {
    /// Builds the request. The node merges the files again, so that its errors can name them. A node of an earlier
    /// release uses the merged text.
    #[must_use]
    pub fn request(&self) -> v1::ApplyRequest {
        let only = self.set.owner().is_some();
        // A single file that equals the merged text is not sent twice.
        let sends_all = only || self.files.len() > 1;
        let files = self.files.iter().filter(|file| sends_all || file.text != self.set.text());
        v1::ApplyRequest {
            // With `--only`, the merged text has just one team's objects, and must not be taken for the whole
            // definitions.
            definitions: if only { String::new() } else { self.set.text().to_owned() },
            file: self.set.name().to_owned(),
            files: files.cloned().map(|DefinitionFile { name, text }| v1::DefinitionFile { name, text }).collect(),
            variables: self.values.clone(),
            only,
            ..v1::ApplyRequest::default()
        }
    }
}

/// The YAML files of a folder and its subfolders, sorted, without names that begin with a dot; or the file itself.
///
/// # Errors
/// A folder cannot be read, or a link in it leads nowhere.
pub fn files_below(path: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }

    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut waiting = BTreeSet::from([path.to_owned()]);
    while let Some(next) = waiting.pop_first() {
        let name = || next.display().to_string();
        // A broken link may have been a folder, whose objects an `apply` would remove.
        let target = next.canonicalize().with_context(name)?;
        if !target.is_dir() {
            let is_yaml = has_suffix(&next, "");
            if is_yaml {
                found.push(next);
            }
            continue;
        }

        let is_new_folder = seen.insert(target);
        if is_new_folder {
            for entry in next.read_dir().with_context(name)? {
                let entry = entry.with_context(name)?;
                if !entry.file_name().as_encoded_bytes().starts_with(b".") {
                    waiting.insert(entry.path());
                }
            }
        }
    }
    Ok(found)
}

/// Whether the file has cases for `featuregrid test`.
#[must_use]
pub fn is_test(path: &Path) -> bool {
    has_suffix(path, ".test")
}

/// Whether the path has a YAML extension, preceded by `suffix`.
fn has_suffix(path: &Path, suffix: &str) -> bool {
    let name = path.to_string_lossy().to_lowercase();
    name.strip_suffix(".yaml").or(name.strip_suffix(".yml")).is_some_and(|stem| stem.ends_with(suffix))
}
