//! Compiles the entries of a control log in order. Most entries repeat the definitions in force, so equal texts are
//! parsed once, and the equal parts of plans share memory.
//!
//! The control log is the numbered list of all changes to the definitions. The plan (compiled definitions) of an entry
//! depends on its text and on the previous plan. Each column of aggregates and each sink also records the index of the
//! entry that added it, so a plan can be reused at another index only if its entry added neither.
//!
//! For example, entry 1 adds a feature, and the entries 2 and 3 repeat its text. The plan of entry 1 cannot be reused,
//! because its new column records the index 1. Entry 2 is compiled too, and changes no view. Entry 3 then has the same
//! inputs as entry 2, and reuses its plan.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::activation::next_plan_with;
use super::draft::DefinitionsDraft;
use super::entry::EntryCompiler;
use super::owned::CLUSTER_FILE;
use super::{compile, document, draft, metadata};
use crate::control::ControlEntry;
use crate::diagnostics::errors::{DefinitionErrors, ErrorCollector};
use crate::diagnostics::location::SourceText;
use crate::format_level::FormatLevel;
use crate::ids::ControlIndex;
use crate::plan::{Plan, PlanMetadata, SourceList};
use crate::position::ActivationPoint;

/// The size of the cache of parsed texts: enough for the definitions in force, the target of a backfill, and versions
/// that are rolled back to.
const PARSED_TEXTS_MAX: usize = 4;

/// A caching compiler that returns the same plans as [`next_plan`](super::next_plan).
#[derive(Clone, Debug, Default)]
pub struct ControlLogCompiler {
    /// Every text seen so far; see `intern`.
    texts: BTreeSet<Arc<str>>,
    /// Most recently used first.
    parsed: VecDeque<ParsedText>,
    compilations: usize,
}

#[derive(Clone, Debug)]
struct ParsedText {
    text: Arc<str>,
    draft: Arc<DefinitionsDraft>,
    metadata: Arc<PlanMetadata>,
    /// The plan that was last compiled from the text.
    plan: Option<Plan>,
    /// The plan that preceded `plan`. After an equivalent one, `plan` can be reused. `None` if `plan` can never be
    /// reused, because its entry changed views or sinks or had a backfill.
    reusable_after: Option<Plan>,
}

impl ControlLogCompiler {
    /// The one shared copy of a definitions text.
    pub fn intern(&mut self, text: &str) -> Arc<str> {
        if let Some(known) = self.texts.get(text) {
            return Arc::clone(known);
        }
        let text = Arc::from(text);
        self.texts.insert(Arc::clone(&text));
        text
    }

    /// The number of entries that could not reuse an earlier plan.
    #[must_use]
    pub fn compilations(&self) -> usize {
        self.compilations
    }

    /// # Errors
    /// The text of the entry does not compile.
    pub fn next_plan(
        &mut self,
        previous: Option<&Plan>,
        entry: &ControlEntry,
        level: FormatLevel,
        at: &ActivationPoint,
    ) -> Result<Plan, DefinitionErrors> {
        let mut plan = next_plan_with(previous, entry, level, at, |compiler, text| {
            match self.compile(compiler, text) {
                Some(plan) => Ok(plan),
                // After an error, compile again without the cache to get the messages and their locations.
                None => compiler.compile(text, CLUSTER_FILE),
            }
        })?;
        if let Some(previous) = previous {
            share_equal_parts(&mut plan, previous);
        }
        Ok(plan)
    }

    /// Returns `None` if the text has an error.
    fn compile(&mut self, compiler: EntryCompiler<'_>, text: &str) -> Option<Plan> {
        let EntryCompiler { previous, index, backfill, .. } = compiler;
        self.parse(text)?;
        let parsed = self.parsed.front_mut()?;
        // A backfill request is a further input of the compiler, so such entries are never reused.
        let is_cacheable = backfill.is_none();
        if is_cacheable
            && let Some(previous) = previous
            && let Some(plan) = parsed.repeat_after(previous, index)
        {
            return Some(plan);
        }

        self.compilations += 1;
        let mut errors = ErrorCollector::at_level(compiler.level);
        let mut plan = compile::plan(&parsed.draft, previous, index, backfill, &mut errors)?;
        if !errors.is_empty() {
            return None;
        }
        plan.metadata = Arc::clone(&parsed.metadata);
        for earlier in parsed.plan.iter().chain(previous) {
            share_equal_parts(&mut plan, earlier);
        }

        parsed.reusable_after = match previous {
            Some(previous) if is_cacheable && have_same_views_and_sinks(previous, &plan) => Some(previous.clone()),
            _ => None,
        };
        parsed.plan = Some(plan.clone());
        Some(plan)
    }

    /// Puts the text at the front of `parsed`. Returns `None` if it has an error.
    fn parse(&mut self, text: &str) -> Option<()> {
        let parsed = match self.parsed.iter().position(|parsed| *parsed.text == *text) {
            Some(at) => self.parsed.remove(at)?,
            None => ParsedText::new(self.intern(text))?,
        };
        self.parsed.push_front(parsed);
        self.parsed.truncate(PARSED_TEXTS_MAX);
        Some(())
    }
}

impl ParsedText {
    fn new(text: Arc<str>) -> Option<Self> {
        let mut errors = ErrorCollector::at_level(FormatLevel::NEWEST);
        let root = document::parse(&text, &mut errors)?;
        let is_part = false;
        let draft = Arc::new(draft::read(&root, &SourceText::new(&text), is_part, &mut errors));
        let metadata = Arc::new(metadata::read(&root, &draft, &mut errors));
        errors.is_empty().then_some(Self { text, draft, metadata, plan: None, reusable_after: None })
    }

    /// The result of compiling the text after `previous`, if the compiler would read the same inputs as last time.
    fn repeat_after(&self, previous: &Plan, index: ControlIndex) -> Option<Plan> {
        let earlier = self.reusable_after.as_ref()?;
        // Compare the parts of the previous plan that the compiler reads. The sources may differ in their imports and
        // erasures, so these are made equal before the comparison.
        let has_same_inputs = have_same_views_and_sinks(earlier, previous)
            && earlier.coverage == previous.coverage
            && earlier.erasures.join_keys() == previous.erasures.join_keys()
            && with_imports_and_erasures(earlier.sources.clone(), previous) == previous.sources;
        if !has_same_inputs {
            return None;
        }

        // Update the parts that the compiler only carries over from the previous plan.
        let mut plan = self.plan.clone()?;
        plan.index = index;
        plan.sources = with_imports_and_erasures(plan.sources, previous);
        // An ordinary entry cancels a running backfill, instead of switching to its results.
        let has_switched = false;
        plan.backfills = previous.backfills.after_end(has_switched);
        plan.erasures = previous.erasures.clone();
        // Recompute which undeclared fields must still be read to recognize erased records.
        plan.find_former_fields();
        Some(plan)
    }
}

/// Compares the parts of plans that record the index at which they began.
fn have_same_views_and_sinks(one: &Plan, other: &Plan) -> bool {
    one.views == other.views && one.row_views == other.row_views && one.sinks == other.sinks
}

/// Takes the source fields that imports and erasures change from the plan `from`. The compiler passes these fields on
/// without reading them.
fn with_imports_and_erasures(mut sources: SourceList, from: &Plan) -> SourceList {
    for (source, from) in sources.iter_mut().zip(&from.sources) {
        source.past.import.clone_from(&from.past.import);
        source.past.clock_floor = from.past.clock_floor;
        source.past.keys.former.clone_from(&from.past.keys.former);
    }
    sources
}

fn share_equal_parts(plan: &mut Plan, earlier: &Plan) {
    plan.services.share_if_equal(&earlier.services);
    plan.joined_views.share_if_equal(&earlier.joined_views);
    for (source, earlier) in plan.sources.iter_mut().zip(&earlier.sources) {
        source.fields.share_if_equal(&earlier.fields);
    }
    for sink in &mut plan.sinks {
        if let Some(equal) = earlier.sinks.iter().find(|earlier| **earlier == *sink) {
            *sink = Arc::clone(equal);
        }
    }

    plan.views.share_if_equal(&earlier.views);
    if plan.views.is_shared_with(&earlier.views) {
        return;
    }
    for view in &mut plan.views {
        let Some(earlier) = earlier.view(&view.name) else { continue };
        view.measures.share_if_equal(&earlier.measures);
        view.features.share_if_equal(&earlier.features);
        view.derived.share_if_equal(&earlier.derived);
    }
}

#[cfg(test)]
mod tests;
