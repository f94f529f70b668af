//! Removes erased records from the objects in the store (`docs/internals/protocols.md`, section X, rule R5).
//!
//! The rewrite must wait until the event history and the sinks have processed all records before the erasure. Then a
//! *pass* visits all objects in path order, and stores checkpoints from which it can resume. A pass is invalid if it
//! overlaps a *fill*, the stage of a backfill that stores the lookups of past events.
//!
//! The *event history* is the copy of the log's records in the store. By contrast, `plans.history()` and `pass.history`
//! list the *activations*: the versions of the plan.
//!
//! An erasure applies to the records before its *activation offsets*, and is identified by its index in the control
//! log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::ObjectKey;
use featuregrid_archive::PastError;
use featuregrid_archive::compaction::HistoryCompactor;
use featuregrid_base::background;
use featuregrid_base::error::ClassifiedError;
use featuregrid_erasure::{ErasureFindings, ObjectPass, PassCheckpoints};
use featuregrid_object_store::record::get_stored;
use featuregrid_protocol::erasure::{Erasure, ErasureKey, ErasureProgress, RewriteCheckpoint};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::history::HistoryCoverage;
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::range::RangeId;

use super::records;
use crate::history::{EventHistoryError, HistoryChain};
use crate::past::read_in_background;
use crate::services::NodeServices;
use crate::sinks::read_stored_positions;

pub(super) enum RewriteOutcome {
    Complete,
    /// Some objects could not be read. The next pass starts from the beginning.
    Incomplete(Vec<String>),
    /// The pass stopped with this error. The next pass resumes at the checkpoint.
    Interrupted(String),
    /// A fill is or was running. The next pass resumes at the last checkpoint from before the fill.
    AwaitsFill,
}

/// Describes what may still write records from before the erasure. Returns `None` if nothing does.
pub(super) async fn obstacle(services: &NodeServices, erasure: &Erasure) -> Option<String> {
    let plan = services.plans.latest();
    let checks = async {
        check_history(services, &plan, erasure).await?;
        check_sinks(services, &plan, erasure).await
    };
    checks.await.err().map(|error| error.to_string())
}

/// The activation offsets of the partitions that have records before them. A source that was unread at this erasure or
/// at a later one is left out.
fn ends(services: &NodeServices, erasure: &Erasure) -> impl Iterator<Item = (PartitionId, Offset)> {
    let mut partitions = services.progress.partitions();
    for later in services.plans.latest().erasures.all().iter().filter(|later| later.index >= erasure.index) {
        partitions.retain(|partition| later.awaits(*partition));
    }
    let all = partitions.into_iter().map(|partition| (partition, erasure.at.get(partition)));
    all.filter(|(partition, end)| services.progress.start_offset(*partition) < *end)
}

/// Fails unless the event history has all records before the erasure.
async fn check_history(services: &NodeServices, plan: &Plan, erasure: &Erasure) -> Result<(), ClassifiedError> {
    let coverage: HistoryCoverage =
        get_stored(&*services.objects, &ObjectKey::HistoryCoverage).await?.unwrap_or_default();
    for (partition, end) in ends(services, erasure) {
        let id = partition.source();
        let Some(source) = plan.source(id) else { continue };
        // Even with the history turned off, it is written for tables, derived sources and the sources that these read.
        let has_history = services.has_history || plan.derivations().needs_history(id);
        if !has_history {
            continue;
        }

        let history_end = if plan.derivations().is_removed_derived(id) {
            chain_end(services, source.stored_name(), partition).await.map_err(ClassifiedError::unavailable)?
        } else {
            coverage.sources.get(source.stored_name()).map(|covered| covered.end(partition.number()))
        };
        let is_written = history_end.is_some_and(|history_end| history_end >= end);
        if !is_written {
            let name = plan.sources.partition_name(partition);
            return Err(ClassifiedError::unavailable(format!("waiting for the event history of {name}")));
        }
    }
    Ok(())
}

/// Reads the end of a partition's history from its files, for a source that the stored `HistoryCoverage` no longer
/// tracks.
async fn chain_end(
    services: &NodeServices,
    source: &str,
    partition: PartitionId,
) -> Result<Option<Offset>, EventHistoryError> {
    let Some(mut chain) = HistoryChain::find(Arc::clone(&services.objects), source, partition).await? else {
        return Ok(None);
    };
    chain.follow().await?;
    Ok(Some(chain.end().next))
}

/// Whether the rewrite must wait until `sink` has delivered the records before `erasure`.
fn must_wait_for(plan: &Plan, sink: &SinkPlan, erasure: &Erasure) -> bool {
    // Sinks that are triggered by reads, or were added after the erasure, have no earlier records to deliver.
    let has_earlier_records = sink.follows_log() && sink.since < erasure.index;
    // Some sources are stored as *segments* in the object store, which the rewrite changes. The sink may still need the
    // erased records there for other entities.
    let reads_segments = || plan.sources.has_segments(sink.source);
    let may_send_erased_key =
        || plan.erasure_rules().sink_keys(sink).any(|key| plan.erasures.join_keys().contains(key.name));
    has_earlier_records && (reads_segments() || may_send_erased_key())
}

/// Fails if the stored positions show that a sink has yet to deliver records before the erasure.
async fn check_sinks(services: &NodeServices, plan: &Plan, erasure: &Erasure) -> Result<(), ClassifiedError> {
    let mut stored = read_stored_positions(&*services.objects).await?;
    for sink in plan.sinks.iter().filter(|sink| must_wait_for(plan, sink, erasure)) {
        let positions = stored.0.remove(&(sink.name.clone(), sink.since)).unwrap_or_default();
        // The offset up to which the sink has delivered a partition's records for one key range.
        let delivered =
            |range, partition| positions.delivered(range, partition).unwrap_or(sink.start.offsets.get(partition));

        let ranges = || RangeId::split_evenly(services.router.ranges()).into_iter();
        let mut source_ends = ends(services, erasure).filter(|(partition, _)| partition.source() == sink.source);
        if source_ends.any(|(partition, end)| ranges().any(|range| delivered(range, partition) < end)) {
            let why = format!("waiting for sink `{}` to deliver earlier records; see `featuregrid sinks`", sink.name);
            return Err(ClassifiedError::unavailable(why));
        }
    }
    Ok(())
}

/// Runs a pass for this erasure and all earlier ones. Dropping the future ends the pass.
pub(super) async fn rewrite(services: &Arc<NodeServices>, erasure: ControlIndex) -> RewriteOutcome {
    let activations = services.plans.wait_for(erasure).await;
    let index_at_start = activations.latest().index;
    if has_fill(&activations, index_at_start) {
        return RewriteOutcome::AwaitsFill;
    }

    let node = Arc::clone(services);
    let outcome = run(services, activations, move |pass| resume(&node, pass, erasure)).await;
    // A fill that began during the pass invalidates any outcome.
    if has_fill(&services.plans.history(), index_at_start) {
        return RewriteOutcome::AwaitsFill;
    }
    match outcome {
        Ok(problems) if problems.is_empty() => RewriteOutcome::Complete,
        Ok(problems) => RewriteOutcome::Incomplete(problems),
        Err(error) => RewriteOutcome::Interrupted(error.to_string()),
    }
}

/// Runs a pass from its stored checkpoint, and returns its problems. Blocks.
fn resume(services: &NodeServices, pass: &ObjectPass<'_>, erasure: ControlIndex) -> Result<Vec<String>, PastError> {
    let plan = pass.history.plan(erasure).ok_or_else(|| ClassifiedError::internal("the erasure has no plan"))?;
    let stored = pass.runtime.block_on(records::read::<ErasureProgress>(services, ObjectKey::ErasureProgress));
    let checkpoint = stored.map_err(ClassifiedError::from)?.and_then(|stored| stored.checkpoint());
    // The path that an interrupted pass for this erasure has reached. An empty path starts from the beginning.
    let done = checkpoint.filter(|checkpoint| checkpoint.erasure == erasure).map(|checkpoint| checkpoint.path);

    if services.plans.format_level() >= FormatLevel::MERGED_HISTORY {
        let is_cancelled = &|| pass.is_cancelled.load(Ordering::Relaxed);
        HistoryCompactor { store: pass.objects, runtime: pass.runtime, is_cancelled, on_deleted: &|_| {} }
            .make_way_for(erasure)?;
    }

    let save = |path| {
        if has_fill(&services.plans.history(), pass.history.latest().index) {
            return Err(PastError::Cancelled);
        }
        // The checkpoint is stored as a line of `problems`.
        let line = RewriteCheckpoint { erasure, path }.to_line();
        let replace = |stored: &mut ErasureProgress| stored.problems = vec![line.clone()];
        // If the write fails, the previous checkpoint is still valid.
        pass.runtime.block_on(records::change(services, ObjectKey::ErasureProgress, replace));
        Ok(())
    };
    let on_erased = |records| _ = services.metrics.erasure.records.inc_by(records);
    pass.rewrite(plan, &PassCheckpoints { done: &done.unwrap_or_default(), save: &save, on_erased: &on_erased })
}

/// Whether a fill has run at or after the control entry `since`.
///
/// A fill copies looked-up values into new objects. A running pass has listed its objects earlier, and would miss
/// erased values in the new ones. A checkpoint from before the fill stays valid: the objects up to that checkpoint were
/// already clean, so the fill cannot have copied erased values from them.
fn has_fill(history: &ActivationHistory, since: ControlIndex) -> bool {
    let activations = history.iter().filter(|activation| activation.index >= since);
    activations.filter_map(|activation| activation.plan.backfill()).any(|backfill| !backfill.fills.is_empty())
}

pub(super) async fn search(services: &NodeServices, keys: &[ErasureKey]) -> ErasureFindings {
    let keys = keys.to_vec();
    let found = run(services, services.plans.history(), move |pass| pass.search(&keys)).await;
    found.unwrap_or_else(|error| ErasureFindings { problems: vec![error.to_string()], ..ErasureFindings::default() })
}

async fn run<T: Send + 'static>(
    services: &NodeServices,
    activations: Arc<ActivationHistory>,
    work: impl FnOnce(&ObjectPass<'_>) -> Result<T, PastError> + Send + 'static,
) -> Result<T, PastError> {
    let objects = Arc::clone(&services.objects);
    let pass = read_in_background(move |is_cancelled| {
        work(&ObjectPass { objects: &objects, runtime: &background::handle(), history: &activations, is_cancelled })
    });
    pass.await
}
