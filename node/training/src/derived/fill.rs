//! Runs the fill of one derived source: the first stage of a backfill, which computes the lookups of past events.
//!
//! A derived source extends the events of another source with looked-up values. A fill stores these values in blocks,
//! which an index lists. A new fill starts from the blocks of the previous one, and only computes the values that are
//! missing, approximate or outdated.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::Context as _;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::training::TrainingMode;
use featuregrid_archive::HistoryReader;
use featuregrid_files::input::TableNotation;
use featuregrid_files::schemas::RegistryClient;
use featuregrid_protocol::definition;
use featuregrid_protocol::derived::{FillIndex, RecordSequence};
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::import::ImportedPast;
use featuregrid_protocol::plan::{BackfillPlan, Plan};
use featuregrid_protocol::time::Timestamp;

use super::pass::LookupPass;
use super::{LookupSources, PreparedLookups};
use crate::events::{self, EventInput, histories};
use crate::progress::TrainingProgress;
use crate::{StoredPast, TrainingOptions};

pub struct FillJob<'a> {
    /// The versions of the definitions, up to the one that began the backfill.
    pub history: &'a ActivationHistory,
    pub backfill: &'a BackfillPlan,
    pub source: SourceId,
    /// A reader that treats the backfill's target plan as the active plan.
    pub reader: HistoryReader,
    pub registry: Option<RegistryClient>,
    /// See [`TrainingOptions::memory`].
    pub memory: usize,
    pub threads: usize,
    /// The history has all rows that looked-up topics had at this time.
    pub loaded_until: Timestamp,
}

pub struct FillOutcome {
    pub index: FillIndex,
    /// Set if a repetition from this time on would make lookups exact that are dated ahead.
    pub repeat_at: Option<Timestamp>,
}

impl FillJob<'_> {
    /// Stores the blocks, and returns their index. The event history must have all that is needed, and the derived
    /// sources that are looked up must have their fills.
    ///
    /// # Errors
    /// An object is damaged or gone, the store does not answer, or the disk is full.
    pub fn run(self, progress: &TrainingProgress) -> anyhow::Result<FillOutcome> {
        let Self { history, backfill, source, reader, registry, memory, threads, loaded_until } = self;
        let served = &history.latest().plan;
        let target = &backfill.target.sources[source];
        let request = &backfill.request;

        // A refill with `allow_gap` is the remedy for a damaged fill, so it must not read that fill's objects.
        let starts_over = request.fill.allow_gap && request.fill.refill.contains(&target.name);
        let previous_fill =
            if starts_over { None } else { served.source(source).and_then(|declared| declared.past.derived.fill) };
        let mut filled_lookups = reader.fills(target).open(previous_fill)?;
        filled_lookups.level = target.level;

        // The new index starts with the previous fill's blocks, except those of imports that no longer exist.
        let FillIndex { mut blocks, ends: previous_ends, has_inherited, .. } =
            std::mem::take(&mut filled_lookups.index);
        let imports: BTreeSet<_> =
            target.past.import.iter().flat_map(ImportedPast::intervals).map(|interval| interval.id).collect();
        blocks.retain(|place, _| {
            let RecordSequence::Import(id) = place.sequence else { return true };
            imports.contains(&id)
        });

        // An index has final values up to its `ends`. The new fill covers the events before the start of the backfill.
        let source_ends = backfill.at.offsets.0.iter().filter(|(partition, _)| partition.source() == source);
        let ends = source_ends.map(|(partition, end)| (partition.number(), *end)).collect();
        filled_lookups.index = FillIndex { blocks, ends, ..FillIndex::default() };

        let inputs = &[EventInput::History(reader)];
        let plan = &Arc::new(lookup_plan(history, backfill, inputs)?);

        // The new plan may number its sources differently: `local_id` is for that plan, and `source` for the cluster's.
        let local_id = plan.sources.id_of(&target.name).context("the source is gone")?;
        // Borrow the reader that was moved into `inputs`.
        let reader = histories(inputs).next().context("the source is gone")?;
        let fill = backfill.fills.get(&source).context("the backfill has no fill of the source")?;

        // Select the event files to read: those after `previous_ends`, and those in the times that this backfill
        // changes. `has_inherited` means that the previous fill has left values that need a repair. Such values may
        // lie anywhere, so all times are read then.
        let times = if has_inherited { Some(Timestamp::MIN..Timestamp::MAX) } else { fill.times() };
        let groups = events::list_unfilled(plan, reader, local_id, times.as_ref(), &previous_ends)?;

        // Compute the lookups. The pass stores the new blocks, and leaves the completed index in `prepared`.
        let notation = TableNotation::default();
        let options =
            &TrainingOptions { known: TrainingMode::AsHappened, order: None, memory, threads, registry, notation };
        let mut prepared = PreparedLookups::default();
        let sources = LookupSources { plan, inputs, options, progress };
        let mut pass = LookupPass::new(sources, local_id, filled_lookups, Some(fill))?;
        pass.evaluator.set_loaded_until(loaded_until);
        pass.run(&groups, &mut prepared)?;

        let index = prepared.sources.remove(&local_id).map(|filled| filled.index).unwrap_or_default();
        let warnings = prepared.warnings.into_keys().chain(prepared.premature.warning(&target.name)).collect();
        let repeat_at = prepared.premature.repeat_after().map(|wait| loaded_until + wait);
        Ok(FillOutcome { index: FillIndex { warnings, ..index }, repeat_at })
    }
}

/// The plan with which the lookups are computed: the backfill's definitions, with the cluster's imports and erasures.
fn lookup_plan(history: &ActivationHistory, backfill: &BackfillPlan, inputs: &[EventInput]) -> anyhow::Result<Plan> {
    // Compile the definitions without their earlier versions, so that every feature includes all events that are read.
    let plan = definition::compile(&backfill.request.definitions, "the control log", None, ControlIndex(0))?;
    let mut plan = StoredPast::read(&plan, inputs)?.apply(&plan, inputs)?;

    // Stored records must still be decoded in the formats that the cluster used for them.
    let served = &history.latest().plan;
    for declared in &mut plan.sources {
        let id = served.sources.id_of(&declared.name).context("a source is gone")?;
        declared.format.clone_from(&served.sources[id].format);
        declared.past.earlier_formats = history.earlier_formats(id);
    }
    Ok(plan)
}
