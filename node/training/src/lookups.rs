//! Computes the lookups of a derived source for past events, as happened (PROTOCOLS L R12 and R14).
//!
//! A `pass` reads the events, and takes each batch of them for a spine, which `answers` evaluates. It serves the `fill` of
//! a cluster, and the training sets that cannot use what a cluster has recorded. Theirs go to a `temporary` file.

mod answers;
mod fill;
mod pass;
mod temporary;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::training::{HistoryFacts, QueryScope};
use featuregrid_files::past::FilledLookups;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::lookups::FillIndex;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

pub(crate) use self::answers::{LookedUpFacts, PastAnswer, PastRead, looked_up_scope};
pub use self::fill::FillJob;
use self::pass::LookupPass;
use self::temporary::TemporaryBlocks;
use crate::TrainingOptions;
use crate::events::{EventInput, FileGroup, histories};
use crate::progress::TrainingProgress;

/// Where the events and all that they look up come from.
#[derive(Clone, Copy)]
pub(crate) struct LookupSources<'a> {
    pub(crate) plan: &'a Arc<Plan>,
    pub(crate) inputs: &'a [EventInput],
    pub(crate) options: &'a TrainingOptions,
    pub(crate) progress: &'a TrainingProgress,
}

/// The lookups for one reading of the events.
#[derive(Default)]
pub(crate) struct PreparedLookups {
    /// Only the derived sources that its queries need.
    pub(crate) sources: BTreeMap<SourceId, FilledLookups>,
    /// Has the events that the looked-up sources were found to lack.
    pub(crate) facts: HistoryFacts,
    /// Each with the place to which it applies.
    pub(crate) warnings: BTreeMap<String, String>,
}

impl PreparedLookups {
    /// The sources that get the records which are read for their parents.
    pub(crate) fn repeating(&self, plan: &Plan) -> impl Iterator<Item = SourceId> {
        self.sources.keys().copied().filter(|source| plan.sources[usize::from(source.0)].repeats_parent())
    }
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

/// Whether a cluster has recorded all lookups that `plan` gives a source (trace L15).
pub(crate) fn is_recorded(plan: &Plan, id: SourceId, served: &Plan) -> bool {
    let source = &plan.sources[usize::from(id.0)];
    let known = served.source_id(&source.name).and_then(|id| served.source(id)).filter(|it| !it.past.is_pending);
    let known = known.filter(|it| it.event_timestamp == source.event_timestamp && it.explode == source.explode);
    source.derived.as_ref().zip(known.and_then(|known| known.derived.as_ref())).is_some_and(|(wanted, known)| {
        wanted.parent_name == known.parent_name && wanted.inputs.iter().all(|input| known.has_input(input.id))
    })
}
