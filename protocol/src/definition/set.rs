//! Definitions as a user submits them: one or more files, possibly with variables, for all owners or for only one.
//!
//! An owner is the team that an object, such as a source or a view, belongs to. A plan is the compiled form of
//! definitions, and `served` is the plan that the cluster currently runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use thiserror::Error;

use super::entry::EntryCompiler;
use super::merge::{DefinitionFile, MergedFiles};
use super::objects::ObjectReference;
use super::owned::{self, CLUSTER_FILE};
use super::variables::VariableValues;
use super::{objects, running};
use crate::backfill::BackfillRequest;
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector, quoted};
use crate::diagnostics::location::{SourceText, TextLocation};
use crate::diagnostics::suggest;
use crate::format_level::FormatLevel;
use crate::ids::ControlIndex;
use crate::limits::DEFINITIONS_BYTES_MAX;
use crate::plan::{ObjectKind, Plan, QualifiedName};
use crate::yaml::{self, YamlNode};

/// Submitted definitions, merged into the single text that a cluster stores. Plans are always compiled from that text.
/// The original files are used only to locate errors.
#[derive(Clone, Debug, Default)]
pub struct DefinitionSet {
    name: String,
    text: String,
    /// The merged files; `None` if `text` is a single file, unchanged.
    merged: Option<Arc<MergedFiles>>,
    owner: Option<String>,
    /// Whether errors must not show the objects of other owners.
    conceals_others: bool,
    /// The event sources that the user wants to remove.
    removals: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ChangeRefusal {
    #[error(transparent)]
    Invalid(#[from] DefinitionErrors),
    /// The file is valid, but needs a backfill, or a restart of all nodes.
    #[error(transparent)]
    NewSource(DefinitionErrors),
}

impl DefinitionSet {
    /// Wraps a single text without variables. `name` identifies it in messages.
    #[must_use]
    pub fn of_text(text: impl Into<String>, name: &str) -> Self {
        Self { name: name.to_owned(), text: text.into(), ..Self::default() }
    }

    /// Merges files and substitutes their variables. With `is_only`, the files replace only the objects of their owner.
    ///
    /// # Errors
    /// The files cannot be merged. Other errors show when the result is compiled.
    pub fn merge(
        name: &str,
        files: &[DefinitionFile],
        values: &VariableValues,
        is_only: bool,
    ) -> Result<Self, DefinitionErrors> {
        let mut errors = ErrorCollector::default();
        let bytes: usize = files.iter().map(|file| file.text.len()).sum();
        if bytes > DEFINITIONS_BYTES_MAX {
            let subject = if files.len() == 1 { "the file has" } else { "the files have" };
            errors.add(TextLocation::START, format!("{subject} {bytes} bytes; the limit is {DEFINITIONS_BYTES_MAX}"));
            return Err(errors.finish(name, &SourceText::new("")));
        }

        let merged = MergedFiles::new(files, values, &mut errors);
        if let [file] = files
            && !is_only
            && !merged.has_resolved_keys
        {
            // A single file is stored verbatim, unless the merge had to resolve its top-level `variables` or `owner`.
            let set = Self::of_text(&file.text, &file.name);
            if !errors.is_empty() {
                // The compiler reports the same errors and possibly more.
                set.plan()?;
            }
            return Ok(set);
        }

        let owner = if is_only && errors.is_empty() { owned::sole_owner(&merged, &mut errors) } else { None };
        merged.check(errors, name)?;
        Ok(Self { owner, ..Self::of_merged(merged, name) })
    }

    fn of_merged(merged: MergedFiles, name: &str) -> Self {
        let set = Self::of_text(yaml::write(&merged.root), name);
        Self { merged: Some(Arc::new(merged)), ..set }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The owner whose objects the set replaces; `None` if the set replaces all definitions.
    #[must_use]
    pub fn owner(&self) -> Option<&str> {
        self.owner.as_deref()
    }

    /// # Errors
    /// No file declares the variable, so its value would be lost.
    pub fn require_variable(&self, name: &str) -> Result<(), String> {
        let declared = || self.merged.iter().flat_map(|merged| &merged.variables).map(String::as_str);
        if declared().any(|variable| variable == name) {
            return Ok(());
        }
        Err(format!(
            "no file of {} declares {} under `variables`; {}",
            self.name,
            quoted(name),
            suggest::advice(name, declared())
        ))
    }

    /// Whether applying this set would leave the definitions text `cluster` unchanged.
    #[must_use]
    pub fn is_in(&self, cluster: &str) -> bool {
        match self.owner().zip(self.merged.as_ref()) {
            Some((owner, merged)) => owned::is_in(&merged.root, owner, &objects::tree(cluster)),
            None => self.text == cluster,
        }
    }

    /// The complete definitions that result from applying this set to the definitions text `cluster`.
    ///
    /// # Errors
    /// The set is limited to one owner, and takes a name of another owner or removes an object that another owner uses.
    pub fn applied_to(&self, cluster: &str) -> Result<Self, DefinitionErrors> {
        let Some((owner, files)) = self.owner().zip(self.merged.as_ref()) else { return Ok(self.clone()) };
        let mut errors = files.error_collector();
        let merged = owned::replace(files, owner, cluster, &mut errors);
        merged.check(errors, &self.name)?;
        let all = Self {
            conceals_others: self.conceals_others,
            removals: self.removals.clone(),
            ..Self::of_merged(merged, &self.name)
        };
        // If no object changes, return the cluster's exact text instead of a reformatted one.
        Ok(if self.is_in(cluster) { Self { text: cluster.to_owned(), ..all } } else { all })
    }

    /// Hides the objects of other owners in error messages, for a caller that may not see them.
    #[must_use]
    pub fn concealing_others(self) -> Self {
        Self { conceals_others: true, ..self }
    }

    /// Allows the set to omit these event sources, which removes them from a cluster.
    #[must_use]
    pub fn removing(self, sources: &[String]) -> Self {
        Self { removals: sources.iter().cloned().collect(), ..self }
    }

    /// Compiles the set as the first plan of a cluster.
    pub fn plan(&self) -> Result<Plan, DefinitionErrors> {
        self.plan_at(FormatLevel::NEWEST)
    }

    /// Like [`Self::plan`], for a cluster at this format level, the version that all its nodes support. Newer syntax is
    /// an error.
    pub fn plan_at(&self, level: FormatLevel) -> Result<Plan, DefinitionErrors> {
        self.compile(EntryCompiler { level, ..EntryCompiler::new(None, ControlIndex(0)) })
    }

    /// Like [`Self::plan`], but the view of `label` follows the rules of [`crate::plan::ViewPlan::is_label`].
    pub fn plan_for_label(&self, label: QualifiedName<'_>) -> Result<Plan, DefinitionErrors> {
        self.compile(EntryCompiler { label: Some(label), ..EntryCompiler::new(None, ControlIndex(0)) })
    }

    /// Compiles the set as the next plan of a cluster at `level`.
    pub fn plan_after(&self, served: &Plan, level: FormatLevel) -> Result<Plan, DefinitionErrors> {
        self.compile(self.proposal(served, level))
    }

    /// Like [`Self::plan_after`], for a change to a running cluster without a backfill. Refuses new sources and tables,
    /// and other changes that need past data.
    pub fn plan_from_now(&self, served: &Plan, level: FormatLevel) -> Result<Plan, ChangeRefusal> {
        let plan = self.plan_after(served, level)?;

        // The check needs a YAML tree, which a single verbatim file does not have yet.
        let single = || {
            let file = DefinitionFile { name: self.name.clone(), text: self.text.clone() };
            Arc::new(MergedFiles::new(&[file], &VariableValues::new(), &mut ErrorCollector::default()))
        };
        let files = self.merged.clone().unwrap_or_else(single);
        let mut errors = files.error_collector();
        running::check_new_sources(served, &plan, level, &files.root, &mut errors);
        files.check(errors, &self.name).map_err(ChangeRefusal::NewSource)?;
        Ok(plan)
    }

    /// Compiles the plan that is served after the backfill of `request`, whose definitions are this set's text.
    pub fn plan_backfill(
        &self,
        request: &BackfillRequest,
        served: &Plan,
        level: FormatLevel,
    ) -> Result<Plan, DefinitionErrors> {
        let compiler = EntryCompiler { backfill: Some(request), ..self.proposal(served, level) };
        super::backfill_target(request, served, compiler.index, || self.compile(compiler))
    }

    /// The least part of `candidates` that must be replaced, beside the sources that `request` names, for the set to
    /// compile. Empty if it compiles as it is, or if no replacement helps.
    #[must_use]
    pub fn needed_replacements(
        &self,
        request: &BackfillRequest,
        served: &Plan,
        level: FormatLevel,
        candidates: impl Iterator<Item = String>,
    ) -> BTreeSet<String> {
        let compiles = |further: &BTreeSet<String>| {
            let request = BackfillRequest { replace: &request.replace | further, ..request.clone() };
            self.plan_backfill(&request, served, level).is_ok()
        };
        if compiles(&BTreeSet::new()) {
            return BTreeSet::new();
        }

        let root = objects::tree(&self.text);
        let is_declared =
            |name: &String| objects::find(&root, ObjectReference { kind: ObjectKind::Source, name }).is_some();
        let mut needed = BTreeSet::from_iter(candidates.filter(is_declared));
        for name in needed.clone() {
            needed.remove(&name);
            if !compiles(&needed) {
                needed.insert(name);
            }
        }
        if compiles(&needed) { needed } else { BTreeSet::new() }
    }

    fn proposal<'p>(&'p self, served: &'p Plan, level: FormatLevel) -> EntryCompiler<'p> {
        let next = EntryCompiler::new(Some(served), ControlIndex(served.index.0 + 1));
        EntryCompiler { level, proposed_removals: Some(&self.removals), ..next }
    }

    fn compile(&self, compiler: EntryCompiler<'_>) -> Result<Plan, DefinitionErrors> {
        let compiled = compiler.compile(&self.text, &self.name);
        if compiled.is_err()
            && let Some(merged) = &self.merged
        {
            // The errors point into the stored text, which the user has never seen. Prefer errors in the user's files.
            self.check_original_files(compiler, merged)?;
        }
        compiled
    }

    /// Compiles the merged YAML tree only for its errors, which point into the original files.
    fn check_original_files(&self, compiler: EntryCompiler<'_>, merged: &MergedFiles) -> Result<(), DefinitionErrors> {
        let mut errors = ErrorCollector::at_level(compiler.level);
        errors.files.clone_from(&merged.starts);
        compiler.compile_tree(&merged.root, &SourceText::new(&merged.text), &mut errors);

        let has_owners = objects::all(&merged.root).any(|object| !object.owner().is_empty());
        if merged.root.member("project").is_none() && has_owners {
            errors.add(
                TextLocation::START,
                "if these are the files of one team, name the shared files too, or use --only with a running cluster",
            );
        }

        if self.conceals_others {
            // A join key is resolved in every source that uses its entity, so suggestions could reveal hidden fields.
            let join_keys = objects::all(&merged.root).filter_map(|object| object.node.member("join_keys"));
            for key in join_keys.flat_map(YamlNode::items) {
                errors.drop_advice(key.at);
            }
            errors.conceal(CLUSTER_FILE, "this change removes or alters something that an object of another owner needs, or adds a field whose name its derived source uses; wait until that object has changed, or choose another name");
        }
        merged.check(errors, &self.name)
    }
}
