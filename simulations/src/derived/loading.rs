//! Drives the loaders of derived sources as the server does.

use std::convert::Infallible;
use std::sync::Arc;

use featuregrid_actors::derived::DerivedLoader;
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::shard::{ResultSelection, ViewReading};
use featuregrid_protocol::derived::RecordLookups;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::table_log::TableSegment;
use featuregrid_protocol::time::Timestamp;

use super::world::{DerivedWorld, LoggedRecord, NODES, partitions, start_offset};
use crate::report::CheckResult;

pub(super) struct RunningLoader {
    loader: DerivedLoader,
    /// One that waits for another derived log.
    round: Option<SimLookupRound>,
}

struct SimLookupRound {
    began: MonotonicTime,
    ends: OffsetVector,
}

pub(super) struct SegmentWrite {
    pub(super) partition: PartitionId,
    pub(super) segment: TableSegment,
    /// The partition's start offset under the loader's definitions.
    pub(super) start: Offset,
}

/// The part of a whole view that a lookup reads.
pub(super) fn select(whole: ViewReading, selection: &ResultSelection) -> ViewReading {
    ViewReading { readings: selection.results.iter().map(|result| whole.readings[*result].clone()).collect(), ..whole }
}

impl DerivedWorld {
    pub(super) fn load_derived_sources(&mut self) -> CheckResult {
        if !self.is_slow(500) {
            std::mem::take(&mut self.delayed_writes).into_iter().try_for_each(|write| self.create(write).map(drop))?;
        }
        for source in self.plan().derivations().loaded_derived() {
            if !self.is_slow(200) {
                self.load(self.owner, source)?;
            }
            if self.has_fault("zombie", 40) {
                self.load((self.owner + 1) % NODES, source)?;
            }
        }
        Ok(())
    }

    fn load(&mut self, node: usize, source: SourceId) -> CheckResult {
        let new =
            || RunningLoader { loader: DerivedLoader::new(Arc::clone(&self.control.history), source), round: None };
        let RunningLoader { mut loader, round } = self.nodes[node].loaders.remove(&source).unwrap_or_else(new);
        let round = round.unwrap_or_else(|| {
            partitions(source).for_each(|partition| self.read_parent(node, partition, &mut loader));
            self.load_orders();
            SimLookupRound { began: self.monotonic(), ends: self.plan().derivations().with_derived_ends(self.ends()) }
        });
        let is_complete = self.answer_reads(node, &round, &mut loader);
        if is_complete {
            self.write(node, source, &mut loader)?;
        }
        self.nodes[node].loaders.insert(source, RunningLoader { loader, round: (!is_complete).then_some(round) });
        Ok(())
    }

    fn read_parent(&mut self, node: usize, partition: PartitionId, loader: &mut DerivedLoader) {
        if loader.next_offset(partition).is_none() {
            self.poll(node, partition);
            loader.start(partition, &self.known_head(node, partition), 0);
        }
        let parent = loader.plan().sources.root_partition(partition);
        let offsets = loader.next_offset(partition).unwrap_or(0)..self.nodes[node].offsets().get(parent);
        for record in self.records(parent, offsets) {
            let arrived = MonotonicTime(record.log_timestamp.0);
            let Ok(()) =
                loader.record::<Infallible>(partition, &record, arrived, |_| unreachable!("none has a schema"));
        }
    }

    /// Returns false if a read needs offsets that a log does not have yet.
    fn answer_reads(&mut self, node: usize, round: &SimLookupRound, loader: &mut DerivedLoader) -> bool {
        let plan = Arc::clone(loader.plan());
        loop {
            let batches = loader.due_reads(round.began, Timestamp(round.began.0));
            if batches.is_empty() {
                return true;
            }
            for batch in &batches {
                let at_least = batch.at_least(loader.plan(), &round.ends);
                if !self.ends().covers(&at_least) {
                    return false;
                }
                self.catch_up(node, &at_least);
                let answers = batch.reads.iter().map(|read| {
                    let as_of = read.as_of(&plan, &plan.views[batch.selection.view], self.now);
                    select(self.nodes[node].read(batch.selection.view, &read.key, as_of), &batch.selection)
                });
                loader.accept(batch, answers);
            }
        }
    }

    fn write(&mut self, node: usize, source: SourceId, loader: &mut DerivedLoader) -> CheckResult {
        let mut segments = Vec::new();
        for partition in partitions(source) {
            let Some(segment) = loader.take_segment(partition, u64::MAX, self.now) else { continue };
            segments.push(SegmentWrite { partition, segment, start: start_offset(loader.plan(), partition) });
        }
        let taken = Vec::from_iter(segments.iter().map(|write| write.partition));
        let written = self.append_segments(node, source, segments)?;
        taken.into_iter().filter(|partition| !written.contains(partition)).for_each(|partition| loader.stop(partition));
        Ok(())
    }

    pub(super) fn store_segment(&mut self, write: SegmentWrite) -> CheckResult {
        self.note_segment(&write);
        self.check_segment(&write)?;
        let TableSegment { head, records, places } = write.segment;
        let log = self.logs.entry(write.partition).or_default();
        let records = places.into_iter().zip(records).map(|(place, record)| LoggedRecord { place, record });
        log.records.extend(records.map(|record| (record.place.offset, record)));
        log.end = head.end;
        log.heads.push(head);
        Ok(())
    }

    fn note_segment(&mut self, SegmentWrite { partition, segment, .. }: &SegmentWrite) {
        let headers =
            segment.records.iter().flat_map(|it| &it.headers).filter(|(name, _)| name == RecordLookups::HEADER);
        let lookups = headers.filter_map(|(_, bytes)| RecordLookups::decode(bytes.as_ref()?).ok());
        let marks: Vec<_> = lookups.flat_map(|it| it.0).flatten().filter_map(|value| value.mark).collect();
        marks.iter().for_each(|mark| self.mark(mark.name()));
        self.mark("segments");
        if self.control.history.iter().filter(|it| it.at.get(*partition) > segment.head.first).count() > 1 {
            self.mark("segments_behind_activations");
        }
        let name = self.plan().sources.partition_name(*partition);
        self.note(&format!("{name} has {}..{}, with the marks {marks:?}", segment.head.first, segment.head.end));
    }
}
