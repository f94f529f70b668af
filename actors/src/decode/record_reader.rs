//! Parses the records of one partition, in the format that was in force when each was written.

use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::limits::RECORD_BYTES_MAX;
use featuregrid_protocol::plan::{EarlierFormat, Plan, SourcePlan, UndatedPolicy};
use featuregrid_protocol::time::Timestamp;

use super::before_image::BeforeImages;
use super::extract::FieldExtractor;
use super::field::DecodedField;
use super::record::{DeadReason, RawRecord, RecordOutcome};

#[derive(Debug)]
pub(super) struct RecordReader {
    pub(super) plan: Arc<Plan>,
    pub(super) partition: PartitionId,
    pub(super) extractor: FieldExtractor,
    pub(super) before_images: Option<Box<BeforeImages>>,
    /// The offsets whose records have the format that `extractor` was built for. Empty until the first record.
    format_offsets: Range<Offset>,
    /// Whether the records come from a log rather than files. Only then can the `undated` policy reject a record
    /// without a timestamp.
    pub(super) reads_log: bool,
    /// See [`SourcePlan::skips_replays_before`].
    skips_replays_before: Offset,
}

impl RecordReader {
    pub(super) fn new(plan: Arc<Plan>, partition: PartitionId) -> Self {
        let extractor = FieldExtractor::new(source_of(&plan, partition), partition);
        let before_images = BeforeImages::new(source_of(&plan, partition), partition);
        let skips_replays_before = source_of(&plan, partition).skips_replays_before(partition);
        Self { plan, partition, extractor, before_images, format_offsets: 0..0, reads_log: false, skips_replays_before }
    }

    pub(super) fn switch(&mut self, plan: Arc<Plan>) {
        *self = Self { reads_log: self.reads_log, ..Self::new(plan, self.partition) };
    }

    /// The partition's source in the active plan.
    #[inline]
    pub(super) fn source_plan(&self) -> &SourcePlan {
        source_of(&self.plan, self.partition)
    }

    /// Runs the checks that precede parsing. The error is the outcome of a record that fails them.
    #[inline]
    pub(super) fn check_envelope(&self, record: &RawRecord<'_>) -> Result<(), RecordOutcome> {
        let payload = record.payload.ok_or(RecordOutcome::Tombstone)?;
        // Of the records of events, only a replayed dead letter has this header.
        if record.offset < self.skips_replays_before && record.headers.first_timestamp().is_some() {
            return Err(RecordOutcome::Tombstone);
        }
        // `Timestamp::MAX` marks a record without a timestamp.
        if record.log_timestamp == Timestamp::MAX
            && self.reads_log
            && self.source_plan().undated == UndatedPolicy::Reject
        {
            return Err(RecordOutcome::Dead(DeadReason::Undated));
        }
        if payload.len() > RECORD_BYTES_MAX { Err(RecordOutcome::Dead(DeadReason::TooLarge)) } else { Ok(()) }
    }

    #[inline]
    pub(super) fn event_time(&self, fields: &[DecodedField<'_>]) -> Option<Timestamp> {
        let source = self.source_plan();
        // The event time follows the declared fields.
        fields[source.fields.len()].event_time(&source.event_timestamp.rules, source.level)
    }

    /// Switches to the record format that was in force at `offset`. A training set reads the whole history under one
    /// plan, but needs the columns or schemas that each record was written with.
    #[inline]
    pub(super) fn select_format(&mut self, offset: Offset) {
        if !self.format_offsets.contains(&offset) {
            self.change_format(offset);
        }
    }

    #[cold]
    fn change_format(&mut self, offset: Offset) {
        // The earlier formats are sorted oldest first. A derived source uses those of the topic that it is derived
        // from.
        let earlier = &source_of(&self.plan, self.plan.sources.root_partition(self.partition)).past.earlier_formats;
        let end_offset = |old: &EarlierFormat| old.ends.get(&self.partition.number()).copied().unwrap_or(0);
        let (ended, remaining) = earlier.split_at(earlier.partition_point(|old| end_offset(old) <= offset));
        // The first remaining format applies at `offset`. If none remains, the source's current format does.
        let from = ended.last().map_or(0, end_offset);
        let until = remaining.first().map_or(Offset::MAX, end_offset);
        self.format_offsets = from..until;

        if !earlier.is_empty() {
            let source = source_of(&self.plan, self.partition);
            let format = remaining.first().map_or(&source.format, |old| &old.format).clone();
            let source = SourcePlan { format, ..source.clone() };
            self.extractor = FieldExtractor::new(&source, self.partition);
            self.before_images = BeforeImages::new(&source, self.partition);
        }
    }
}

#[inline]
pub(super) fn source_of(plan: &Plan, partition: PartitionId) -> &SourcePlan {
    let Some(source) = plan.source(partition.source()) else {
        unreachable!("{partition} is read under {}, which does not have its source", plan.index)
    };
    source
}
