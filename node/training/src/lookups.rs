//! Computes the lookups of a derived source for past events, as happened (PROTOCOLS L R12 and R14).
//!
//! A `pass` reads the events, and takes each batch of them for a spine, which `answers` evaluates. It serves the `fill`
//! of a cluster, and the training sets that cannot use what a cluster has recorded. Theirs go to a `temporary` file.

mod answers;
mod fill;
mod pass;
mod temporary;

use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::training::QueryScope;
use featuregrid_archive::FilledLookups;
use featuregrid_protocol::lookups::FillIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

pub(crate) use self::answers::{LookedUpFacts, PastAnswer, PastRead, looked_up_scope};
pub use self::fill::FillJob;
use self::pass::LookupPass;
use self::temporary::TemporaryBlocks;
use crate::TrainingOptions;
use crate::events::{EventInput, FileGroup, PreparedLookups, histories};
use crate::progress::TrainingProgress;

/// Where the events and all that they look up come from.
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

    /// Like [`Self::prepare`]. `run` runs the pass of each source whose lookups are computed.
    pub(crate) fn prepare_with(
        self,
        scope: &QueryScope,
        groups: &[FileGroup],
        mut run: impl FnMut(LookupPass<'a>, &[FileGroup], &mut PreparedLookups) -> anyhow::Result<()>,
    ) -> anyhow::Result<PreparedLookups> {
        let Self { plan, inputs, .. } = self;
        let mut prepared = PreparedLookups::default();
        for id in plan.derived_sources().into_iter().filter(|it| scope.earliest_needed(*it) != Some(Timestamp::MAX)) {
            let source = &plan.sources[usize::from(id.0)];
            if let Some(reader) = histories(inputs).next().filter(|_| source.past.derived.is_recorded) {
                prepared.sources.insert(id, reader.fills(&source.name).open(source.past.derived.fill)?);
                continue;
            }
            if inputs.iter().any(|events| events.is_pipe(plan)) {
                bail!("a pipe cannot be read twice, as the lookups of `{}` need; save it as a file", source.name);
            }
            let mut own = groups.to_vec();
            own.retain(|group| group.may_have(plan, inputs, plan.root_source(id)));
            let empty = FilledLookups::new(FillIndex::default(), Arc::new(TemporaryBlocks::default()));
            run(LookupPass::new(self, id, empty, None)?, &own, &mut prepared)?;
        }
        Ok(prepared)
    }
}
