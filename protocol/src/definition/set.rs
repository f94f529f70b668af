//! Definitions as people hand them in: one or more files, with variables, of all owners or of one.

use std::sync::Arc;

use thiserror::Error;

use super::entry::EntryCompiler;
use super::merge::{DefinitionFile, MergedFiles};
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
use crate::plan::Plan;
use crate::yaml::{self, YamlNode};

/// A plan is always compiled from the text that a cluster stores. The files only give its errors their places.
#[derive(Clone, Debug, Default)]
pub struct DefinitionSet {
    name: String,
    text: String,
    /// `None` if the text is that of the only file.
    merged: Option<Arc<MergedFiles>>,
    owner: Option<String>,
    /// Whether errors must not show the objects of other owners.
    conceals_others: bool,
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
    /// For a text without variables. `name` is for messages.
    #[must_use]
    pub fn of_text(text: impl Into<String>, name: &str) -> Self {
        Self { name: name.to_owned(), text: text.into(), ..Self::default() }
    }

    /// With `is_only`, the files stand for the objects of their owner, and not for all definitions.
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
        if let ([file], false) = (files, is_only || merged.has_resolved_keys) {
            let set = Self::of_text(&file.text, &file.name);
            // The compiler has the same errors, and more.
            return if errors.is_empty() { Ok(set) } else { set.plan().map(|_| set) };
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

    /// Set if it has only the objects of this owner.
    #[must_use]
    pub fn owner(&self) -> Option<&str> {
        self.owner.as_deref()
    }

    /// # Errors
    /// No file declares the variable, so its value would be lost.
    pub fn require_variable(&self, name: &str) -> Result<(), String> {
        let declared = || self.merged.iter().flat_map(|merged| &merged.variables).map(String::as_str);
        if declared().any(|it| it == name) {
            return Ok(());
        }
        Err(format!(
            "no file of {} declares {} under `variables`; {}",
            self.name,
            quoted(name),
            suggest::advice(name, declared())
        ))
    }

    /// Whether applying it to the definitions `cluster` would leave them as they are.
    #[must_use]
    pub fn is_in(&self, cluster: &str) -> bool {
        match self.owner().zip(self.merged.as_ref()) {
            Some((owner, merged)) => owned::is_in(&merged.root, owner, &objects::tree(cluster)),
            None => self.text == cluster,
        }
    }

    /// All definitions after it is applied to those of `cluster`.
    ///
    /// # Errors
    /// It has an owner, and takes a name of another one, or removes what another one uses.
    pub fn applied_to(&self, cluster: &str) -> Result<Self, DefinitionErrors> {
        let Some((owner, own)) = self.owner().zip(self.merged.as_ref()) else { return Ok(self.clone()) };
        let mut errors = own.error_collector();
        let merged = owned::replace(own, owner, cluster, &mut errors);
        merged.check(errors, &self.name)?;
        let all = Self { conceals_others: self.conceals_others, ..Self::of_merged(merged, &self.name) };
        Ok(if self.is_in(cluster) { Self { text: cluster.to_owned(), ..all } } else { all })
    }

    /// For somebody who may not see the objects of other owners.
    #[must_use]
    pub fn concealing_others(self) -> Self {
        Self { conceals_others: true, ..self }
    }

    /// Compiles it as the first plan of a cluster.
    pub fn plan(&self) -> Result<Plan, DefinitionErrors> {
        self.plan_at(FormatLevel::NEWEST)
    }

    /// Like [`Self::plan`]. Whatever needs a higher level is an error.
    pub fn plan_at(&self, level: FormatLevel) -> Result<Plan, DefinitionErrors> {
        self.compile(EntryCompiler { level, ..EntryCompiler::new(None, ControlIndex(0)) })
    }

    /// Compiles it as the next plan of a cluster at `level`.
    pub fn plan_after(&self, served: &Plan, level: FormatLevel) -> Result<Plan, DefinitionErrors> {
        self.compile(proposal(served, level))
    }

    /// Like [`Self::plan_after`], for a cluster that is running, and reads no past events.
    pub fn plan_from_now(&self, served: &Plan, level: FormatLevel) -> Result<Plan, ChangeRefusal> {
        let plan = self.plan_after(served, level)?;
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

    /// Compiles the plan that answers after the backfill of `request`, which has its text.
    pub fn plan_backfill(
        &self,
        request: &BackfillRequest,
        served: &Plan,
        level: FormatLevel,
    ) -> Result<Plan, DefinitionErrors> {
        let compiler = EntryCompiler { backfill: Some(request), ..proposal(served, level) };
        super::backfill_target(request, served, compiler.index, || self.compile(compiler))
    }

    fn compile(&self, compiler: EntryCompiler<'_>) -> Result<Plan, DefinitionErrors> {
        let compiled = compiler.compile(&self.text, &self.name);
        let Some(merged) = self.merged.as_ref().filter(|_| compiled.is_err()) else { return compiled };
        let mut errors = ErrorCollector::at_level(compiler.level);
        errors.files.clone_from(&merged.starts);
        compiler.compile_tree(&merged.root, &SourceText::new(&merged.text), &mut errors);
        if merged.root.member("project").is_none() && objects::all(&merged.root).any(|it| !it.owner().is_empty()) {
            errors.add(
                TextLocation::START,
                "if these are the files of one team, name the shared files too, or use --only with a running cluster",
            );
        }
        if self.conceals_others {
            // A join key is looked up in the fields of all who use its entity.
            let join_keys = objects::all(&merged.root).filter_map(|object| object.node.member("join_keys"));
            join_keys.flat_map(YamlNode::items).for_each(|key| errors.drop_advice(key.at));
            errors.conceal(CLUSTER_FILE, "this change removes or alters something that an object of another owner needs; keep it until that object has changed");
        }
        merged.check(errors, &self.name).and(compiled)
    }
}

fn proposal(served: &Plan, level: FormatLevel) -> EntryCompiler<'_> {
    EntryCompiler { level, is_proposal: true, ..EntryCompiler::new(Some(served), ControlIndex(served.index.0 + 1)) }
}
