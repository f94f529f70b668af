//! Applies to a plan what a control entry does to the streams of its sources: it ends removed and replaced ones, and
//! stops, resumes or purges others (`docs/internals/protocols.md`, section M).

use std::collections::BTreeSet;

use crate::ids::{ControlIndex, PartitionId, SourceId};
use crate::plan::{CoverageStart, Plan, SourceGap, SourcePlan, SourceTakeover, StreamState, TopicBinding};
use crate::position::{ActivationPoint, OffsetVector, PartitionPosition};
use crate::source_change::{Continuation, Resumption, SourceChange};
use crate::time::Timestamp;

pub(super) fn apply(plan: &mut Plan, change: &SourceChange, at: &ActivationPoint) {
    match change {
        SourceChange::Stop { sources, until, unreachable } => {
            for source in sources {
                stop(&mut plan.sources[*source], *source, at, until);
                plan.sources[*source].stream_mut().has_unknown_end |= unreachable.contains(source);
            }
        }
        SourceChange::Resume(sources) => {
            for (source, resumption) in sources {
                resume(plan, *source, resumption, at);
            }
        }
        SourceChange::Purge(sources) => {
            for source in sources {
                purge(plan, *source, at);
            }
        }
    }
}

/// Ends the event sources that the definitions have dropped, and the sources that were derived from ended ones. A
/// removed table or derived source does not end by itself, because it may return with its log.
pub(super) fn end_removed(plan: &mut Plan, at: &ActivationPoint) {
    for id in plan.sources.ids() {
        // The root of a source of events is that source itself.
        let root = &plan.sources[plan.sources.root_source(id)];
        let is_removed = root.past.is_pending && root.past.was_removed && !root.has_segments();
        if is_removed || root.has_ended() {
            end(plan, id, at);
        }
    }
}

/// Records where the sources that follow earlier ones begin to serve. A successor whose backfill has ended without a
/// switch is purged, because it has only copies of what its predecessor has.
pub(super) fn settle_successors(plan: &mut Plan, at: &ActivationPoint) {
    for id in plan.sources.ids() {
        let source = &plan.sources[id];
        if !source.awaits_takeover() || source.has_ended() {
            continue;
        }

        let is_being_added = plan.backfill().is_some_and(|backfill| !backfill.target.sources[id].past.is_pending);
        if !source.past.is_pending {
            take_over(plan, id, at);
        } else if source.predecessor().is_some() && !is_being_added {
            purge(plan, id, at);
        }
    }
}

fn take_over(plan: &mut Plan, id: SourceId, at: &ActivationPoint) {
    // The predecessor may have read further.
    let mut offsets = at.offsets.clone();
    plan.sources.follow_replacements(id, &mut offsets);
    let earlier_replays = of_source(offsets, id).0.into_iter().map(|(partition, next)| (partition.number(), next));

    let takeover = SourceTakeover { index: plan.index, earlier_replays: earlier_replays.collect() };
    if let Some(succession) = &mut plan.sources[id].stream_mut().succession {
        succession.takeover = Some(takeover);
    }
}

fn purge(plan: &mut Plan, id: SourceId, at: &ActivationPoint) {
    end(plan, id, at);
    let purged = &mut plan.sources[id];
    purged.stream_mut().state = StreamState::Purged;
    purged.past.import = None;
}

/// Fixes the source's partitions at their last offsets. All ranges skip there, so that their snapshots stay comparable
/// although no replica reads the source again.
fn end(plan: &mut Plan, id: SourceId, at: &ActivationPoint) {
    if plan.sources[id].has_ended() {
        return;
    }

    // An erasure is complete only when the ranges have passed its offsets.
    let mut last = at.offsets.clone();
    if let Some(erasure) = plan.erasures.all().last() {
        last.raise(&erasure.at);
    }
    let stream = plan.sources[id].stream_mut();
    for (partition, next) in of_source(last, id).0 {
        let max = at.maxima.get(&partition).copied().unwrap_or(Timestamp::MIN);
        if stream.skips.get(&partition).is_none_or(|skip| skip.next < next) {
            stream.skips.insert(partition, PartitionPosition { max, ..PartitionPosition::start(next) });
        }
    }
    stream.state = StreamState::Removed;
}

fn of_source(mut offsets: OffsetVector, source: SourceId) -> OffsetVector {
    offsets.0.retain(|partition, _| partition.source() == source);
    offsets
}

fn stop(source: &mut SourcePlan, id: SourceId, at: &ActivationPoint, until: &OffsetVector) {
    let mut last = source.stop_offsets().cloned().unwrap_or_default();
    last.raise(&at.offsets);
    last.raise(until);

    // From now on the definitions may name another topic, so the present one is recorded.
    let topic = source.topic.clone();
    let stream = source.stream_mut();
    for (partition, skip) in &stream.skips {
        last.raise(&OffsetVector([(*partition, skip.next)].into()));
    }
    stream.state = StreamState::Stopped(of_source(last, id));
    stream.topic_record.get_or_insert_with(|| topic.clone());
    stream.binding.get_or_insert_with(|| TopicBinding { topic, ..TopicBinding::default() });
}

fn resume(plan: &mut Plan, id: SourceId, resumption: &Resumption, at: &ActivationPoint) {
    let Resumption { topic, id: topic_id, partitions, newest_lost } = resumption.clone();
    let index = plan.index;
    let source = &mut plan.sources[id];
    let stopped_at = source.stop_offsets().cloned().unwrap_or_default();
    source.past.keys.lineage.resumptions.push((index, stopped_at));
    let former_topic = source.bound_topic().to_owned();
    let stream = source.stream_mut();
    if former_topic != topic {
        stream.former_topics.insert(former_topic);
    }

    let mut gap = SourceGap { newest: newest_lost.unwrap_or(Timestamp::MIN), ends: [].into() };
    for (number, resumed) in &partitions {
        let position = match &resumed.continuation {
            Continuation::Skip { position, .. } => position,
            // A partition that continues without a skip may still lack the last records of its old topic.
            Continuation::From(offsets) => {
                gap.ends.insert(*number, *offsets.start());
                continue;
            }
        };
        let Some(partition) = PartitionId::of(id, *number) else { continue };
        // A replica may have seen a later event than all snapshots.
        let seen = at.maxima.get(&partition).copied().unwrap_or(Timestamp::MIN);
        gap.newest = gap.newest.max(seen);
        gap.ends.insert(*number, position.next);
        stream.skips.insert(partition, position.clone());
    }

    stream.state = StreamState::Open;
    stream.has_unknown_end = false;
    stream.binding = Some(TopicBinding { topic, id: topic_id, resumed: Some(index), partitions });
    if newest_lost.is_some() {
        let newest = gap.newest;
        stream.gaps.push(gap);
        flag_columns(plan, id, newest);
    }
    plan.inherit_pasts();
    plan.erasures.note_resumption();
}

/// Records that all columns of the source and of its derived sources lack events up to `newest`.
fn flag_columns(plan: &mut Plan, root: SourceId, newest: Timestamp) {
    let mut starts: BTreeSet<(SourceId, ControlIndex)> = BTreeSet::new();
    for view in plan.views.iter().filter(|view| plan.sources.root_source(view.source) == root) {
        let columns = view.ladders.iter().flat_map(|ladder| &ladder.columns);
        starts.extend(columns.map(|column| (view.source, column.since)));
    }

    for (source, since) in starts {
        let newest_missing = plan.feature_coverage().newest_missing(source, since).max(newest);
        plan.coverage.retain(|start| (start.source, start.since) != (source, since));
        plan.coverage.push(CoverageStart { since, source, newest_missing });
    }
}
