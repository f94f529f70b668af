//! Runs the stages of the compiler for one entry of the control log: from text to YAML tree, to draft, to plan. Also
//! handles amendments, which are entries that change only metadata.
//!
//! The control log is the numbered list of all changes to the definitions. A draft is syntax-checked, and a plan is
//! fully compiled.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{compile, document, draft, label, metadata, objects, redefinition, removal};
use crate::backfill::BackfillRequest;
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector};
use crate::diagnostics::location::{SourceText, TextLocation};
use crate::format_level::FormatLevel;
use crate::ids::ControlIndex;
use crate::limits::DEFINITIONS_BYTES_MAX;
use crate::plan::{Plan, PlanMetadata, QualifiedName};
use crate::yaml::YamlNode;

#[derive(Clone, Copy, Debug)]
pub(super) struct EntryCompiler<'p> {
    /// The plan before this entry; `None` for the first entry.
    pub(super) previous: Option<&'p Plan>,
    pub(super) index: ControlIndex,
    /// The cluster's format level. Syntax that needs a higher level is an error.
    pub(super) level: FormatLevel,
    pub(super) backfill: Option<&'p BackfillRequest>,
    /// Set if the change is only proposed, and so must respect `protected`: the event sources that it may remove. An
    /// entry that is already in the control log compiles regardless of what it removes.
    pub(super) proposed_removals: Option<&'p BTreeSet<String>>,
    /// Whether the text is an excerpt of the definitions, in which any section may be missing.
    pub(super) is_part: bool,
    /// The view and the result that are compiled as the label of a training set.
    pub(super) label: Option<QualifiedName<'p>>,
}

impl<'p> EntryCompiler<'p> {
    pub(super) fn new(previous: Option<&'p Plan>, index: ControlIndex) -> Self {
        Self {
            previous,
            index,
            level: FormatLevel::NEWEST,
            backfill: None,
            proposed_removals: None,
            is_part: false,
            label: None,
        }
    }

    pub(super) fn compile(self, text: &str, file: &str) -> Result<Plan, DefinitionErrors> {
        let mut errors = ErrorCollector::at_level(self.level);
        let source = SourceText::new(text);
        if text.len() > DEFINITIONS_BYTES_MAX {
            errors.add(
                TextLocation::START,
                format!("the file has {} bytes; the limit is {DEFINITIONS_BYTES_MAX}", text.len()),
            );
            return Err(errors.finish(file, &source));
        }

        match document::parse(text, &mut errors).and_then(|root| self.compile_tree(&root, &source, &mut errors)) {
            Some(plan) if errors.is_empty() => Ok(plan),
            _ => Err(errors.finish(file, &source)),
        }
    }

    pub(super) fn compile_tree(
        self,
        root: &YamlNode,
        source: &SourceText<'_>,
        errors: &mut ErrorCollector,
    ) -> Option<Plan> {
        let mut draft = draft::read(root, source, self.is_part, errors);
        if let Some(label) = self.label {
            label::prepare(&mut draft, label);
        }
        let metadata = Arc::new(metadata::read(root, &draft, errors));
        let plan = Plan { metadata, ..compile::plan(&draft, self.previous, self.index, self.backfill, errors)? };
        if let Some((previous, removals)) = self.previous.zip(self.proposed_removals) {
            removal::check(previous, &plan, removals, root, errors);
            if errors.is_empty() {
                redefinition::check_protection(previous, &plan, root, errors);
            }
        }
        Some(plan)
    }
}

/// Whether the next plan, `target`, differs from the `served` plan only in metadata. Always false during a backfill.
#[must_use]
pub fn is_amendment(served: &Plan, target: &Plan) -> bool {
    if served.backfill().is_some() || served.metadata.objects == target.metadata.objects {
        return false;
    }

    // Compare the plans, ignoring these three fields.
    let Plan { index, metadata, backfills, .. } = served.clone();
    *served == Plan { index, metadata, backfills, ..target.clone() }
}

/// Applies the amendment in entry `index`: returns `served` with the metadata of the definitions `text`.
#[must_use]
pub fn amended(served: &Plan, text: &str, index: ControlIndex) -> Plan {
    // Errors are ignored, because the node that proposed the amendment has already compiled the text.
    let errors = &mut ErrorCollector::default();
    let root = objects::tree(text);
    let is_part = false;
    let draft = draft::read(&root, &SourceText::new(text), is_part, errors);
    let metadata = metadata::read(&root, &draft, errors);
    Plan { metadata: Arc::new(PlanMetadata { amendment: Some(index), ..metadata }), ..served.clone() }
}
