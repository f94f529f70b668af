//! Computes the lookups of a derived source for past events (`docs/internals/protocols.md`, section L, rules R12 and
//! R14).
//!
//! A derived source extends the events of its parent with values that are looked up in tables or views. For past
//! events, each lookup is a point-in-time read at the event's time, in the mode "as happened".
//!
//! A `pass` reads the events in batches, and `answers` evaluates each batch like the spine of a training set. A cluster
//! runs this as the `fill` stage of a backfill. A training set runs it if it cannot use the values that a cluster has
//! recorded, and keeps the results in `temporary` storage.

mod answers;
mod fill;
mod pass;
mod temporary;

use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::training::QueryScope;
use featuregrid_archive::FilledLookups;
use featuregrid_protocol::derived::FillIndex;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

pub(crate) use self::answers::{LookedUpFacts, PastAnswer, PastRead, looked_up_scope};
pub use self::fill::{FillJob, FillOutcome};
use self::pass::LookupPass;
use self::temporary::TemporaryBlocks;
use crate::TrainingOptions;
use crate::events::{EventInput, FileGroup, PreparedLookups, histories};
use crate::progress::TrainingProgress;

/// The input for the events, and for the tables and views that they look up.
#[derive(Clone, Copy)]
pub(crate) struct LookupSources<'a> {
    pub(crate) plan: &'a Arc<Plan>,
    pub(crate) inputs: &'a [EventInput],
    pub(crate) options: &'a TrainingOptions,
    pub(crate) progress: &'a TrainingProgress,
}

impl<'a> LookupSources<'a> {
    /// Opens or computes the lookups for the records of `groups`.
    pub(crate) fn prepare(self, scope: &QueryScope, groups: &[FileGroup]) -> anyhow::Result<PreparedLookups> {
        self.prepare_with(scope, groups, LookupPass::run)
    }

    /// Like [`Self::prepare`], but calls `run` to execute the pass of each source whose lookups must be computed.
    pub(crate) fn prepare_with(
        self,
        scope: &QueryScope,
        groups: &[FileGroup],
        mut run: impl FnMut(LookupPass<'a>, &[FileGroup], &mut PreparedLookups) -> anyhow::Result<()>,
    ) -> anyhow::Result<PreparedLookups> {
        let Self { plan, inputs, .. } = self;
        let mut prepared = PreparedLookups::default();
        // `Timestamp::MAX` means that no query needs an event of the source.
        let is_queried = |source: &SourceId| scope.earliest_needed(*source) != Some(Timestamp::MAX);
        for id in plan.derivations().derived_sources().into_iter().filter(is_queried) {
            let source = &plan.sources[id];
            // The cluster has recorded the values, so only those of its last fill must be opened.
            if source.past.derived.is_recorded
                && let Some(reader) = histories(inputs).next()
            {
                prepared.sources.insert(id, reader.fills(source).open(source.past.derived.fill)?);
                continue;
            }

            if inputs.iter().any(|events| events.is_pipe(plan)) {
                bail!("a pipe cannot be read twice, which the lookups of `{}` require; save it as a file", source.name);
            }
            let mut parent_groups = groups.to_vec();
            parent_groups.retain(|group| group.may_have(plan, inputs, plan.sources.root_source(id)));
            let empty = FilledLookups::new(FillIndex::default(), Arc::new(TemporaryBlocks::default()));
            let mut pass = LookupPass::new(self, id, empty, None)?;
            let looked_up = plan.derivations().looked_up(id);
            if let Some(time) = looked_up.filter_map(|view| plan.source_of(view).past.copied_until).min() {
                pass.evaluator.set_loaded_until(time);
            }
            run(pass, &parent_groups, &mut prepared)?;
        }
        Ok(prepared)
    }
}
