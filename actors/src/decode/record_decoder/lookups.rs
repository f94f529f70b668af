//! Puts the looked-up values of a record into the fields of a derived source (PROTOCOLS L R3).

use featuregrid_protocol::ids::{Offset, PartitionId, ViewId};
use featuregrid_protocol::limits::LOOKUP_BYTES_MAX;
use featuregrid_protocol::lookups::{LookupId, LookupMark, LookupValue, RecordLookups};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{DerivedPast, DoubtCounters, LookupInput, Plan};
use featuregrid_protocol::position::{LogCursor, PartitionCounters};
use featuregrid_protocol::time::Timestamp;

use super::{DeadReason, ParsedRecord, RawRecord, RecordDecoder, RecordOutcome};
use crate::decode::DecodedField;

#[derive(Debug)]
pub(super) struct LookupSlots {
    inputs: Vec<LookupInput>,
    /// Earlier records are the parent's, whose headers a producer has chosen (trace L4).
    start: LogCursor,
    /// Takes the place of the header.
    filled: Option<Vec<u8>>,
    /// Those of the current record.
    pub(super) current: RecordLookups,
    doubt_rules: Vec<DoubtRule>,
    /// See [`DerivedPast::MARKED_EVENTS`].
    counts_marked: bool,
}

/// For a view in which lookups decide the entity of an event.
#[derive(Debug)]
struct DoubtRule {
    by: Vec<LookupId>,
    doubt_counters: Vec<DoubtCounters>,
}

impl LookupSlots {
    pub(super) fn new(plan: &Plan, partition: PartitionId) -> Option<Box<Self>> {
        let source = plan.source(partition.source())?;
        let derived = source.derived.as_ref()?;
        let placed = plan.views.iter().filter(|view| view.source == partition.source()).map(|view| DoubtRule {
            by: derived.inputs_of_measure(view, 0).iter().map(|input| input.id).collect(),
            doubt_counters: view.ladders.iter().filter_map(|ladder| view.doubt_counters(ladder)).collect(),
        });

        Some(Box::new(Self {
            inputs: derived.inputs.clone(),
            start: if partition.is_import() {
                LogCursor::start(Offset::MAX)
            } else {
                source.past.derived.start_of(partition)
            },
            filled: None,
            current: RecordLookups::default(),
            doubt_rules: placed.collect(),
            counts_marked: source.past.derived.is_recorded,
        }))
    }

    /// The error is the outcome of a record that has no events here.
    pub(super) fn begin_record(&mut self, record: &RawRecord<'_>) -> Result<(), RecordOutcome> {
        self.current = RecordLookups::default();
        if record.repeats_rejected() {
            return Err(RecordOutcome::Unmatched);
        }
        let bytes = self.filled.as_deref().or_else(|| self.recorded(record)).unwrap_or_default();
        if bytes.len() > LOOKUP_BYTES_MAX {
            return Err(RecordOutcome::Dead(DeadReason::TooLarge));
        }
        // Without values, all count as unfilled.
        self.current = RecordLookups::decode(bytes).unwrap_or_default();
        Ok(())
    }

    fn recorded<'r>(&self, record: &RawRecord<'r>) -> Option<&'r [u8]> {
        record.headers.last(RecordLookups::HEADER).filter(|_| record.offset >= self.start.next)
    }

    /// The encoded lookups of a record whose place a fill has taken.
    pub(super) fn superseded<'r>(&self, record: &RawRecord<'r>) -> Option<&'r [u8]> {
        self.filled.as_ref().and_then(|_| self.recorded(record))
    }

    /// Whether an erasure has emptied the entry of the next record in its fill. The values told to whom it belongs.
    pub(super) fn is_erased(&self) -> bool {
        self.filled.as_ref().is_some_and(Vec::is_empty)
    }

    fn find(&self, row: usize, id: LookupId) -> Option<&LookupValue> {
        self.current.of_row(row).iter().find(|value| value.id == id)
    }

    fn flagged_mark(&self, row: usize, id: LookupId) -> Option<LookupMark> {
        self.find(row, id).map_or(Some(LookupMark::Unfilled), |it| it.mark).filter(|mark| mark.is_flagged())
    }

    fn write(&self, row: usize, fields: &mut [DecodedField<'_>]) {
        for &LookupInput { id, slot, .. } in &self.inputs {
            let found = self.find(row, id);
            let mark = self.flagged_mark(row, id);
            fields[slot] = found.map_or(DecodedField::Null, |it| DecodedField::of_value(&it.value));
            fields[slot + 1] = mark.map_or(DecodedField::Null, |mark| DecodedField::Text(mark.name().into()));
        }
    }

    pub(super) fn count_doubts(&self, row: usize, time: Timestamp, counters: &mut PartitionCounters) {
        let mut count = |id: ViewId| counters.views.entry(id).or_default().rows += 1;
        for DoubtRule { by, doubt_counters } in &self.doubt_rules {
            match by.iter().filter_map(|id| self.flagged_mark(row, *id)).max() {
                Some(mark) if mark.needs_repair() => doubt_counters.iter().for_each(|it| count(it.until_repair())),
                Some(_) => doubt_counters.iter().for_each(|it| count(it.of_day(time))),
                None => {}
            }
        }
        let needs_repair = |input: &LookupInput| self.flagged_mark(row, input.id).is_some_and(LookupMark::needs_repair);
        if self.counts_marked && self.inputs.iter().any(needs_repair) {
            count(DerivedPast::MARKED_EVENTS);
        }
    }
}

impl RawRecord<'_> {
    /// Whether it is the replay of a record that the views of its source rejected. Derived sources have the original
    /// (trace L3).
    pub(crate) fn repeats_rejected(&self) -> bool {
        self.headers.rejected_offset().is_some() && !enabled(Mutation::L3CopiesReplay)
    }
}

impl RecordDecoder {
    /// For a derived source: the encoded lookups that the next records have instead of their own.
    pub fn set_filled_lookups(&mut self, filled: Option<&[u8]>) {
        if let Some(lookups) = &mut self.lookups {
            lookups.filled = filled.map(<[u8]>::to_vec);
        }
    }

    /// Whether a fill has values for the record.
    #[must_use]
    pub fn has_filled_lookups(&self) -> bool {
        self.lookups.as_ref().is_some_and(|lookups| lookups.filled.is_some() && !lookups.is_erased())
    }

    /// Those of the last record, if it was accepted.
    pub fn take_lookups(&mut self) -> RecordLookups {
        self.lookups.as_mut().map(|lookups| std::mem::take(&mut lookups.current)).unwrap_or_default()
    }

    #[inline]
    pub(super) fn write_lookups(&self, row: usize, fields: &mut [DecodedField<'_>]) {
        if let Some(lookups) = &self.lookups {
            lookups.write(row, fields);
        }
    }

    /// A derived log has no records before its start, but continues the event time of the parent's (trace L6).
    #[inline]
    pub(super) fn pass_start(&mut self, offset: Offset) {
        if let Some(lookups) = &self.lookups
            && offset >= lookups.start.next
            && !enabled(Mutation::L6StartsWithoutMaximum)
        {
            self.position.max = self.position.max.max(lookups.start.max);
        }
    }

    /// Like [`Self::advance_to`], also if a `later` plan adds a removed source again at `next`.
    pub fn advance_towards(&mut self, next: Offset, later: &Plan) {
        let start = later.source(self.partition.source()).map(|source| source.past.derived.start_of(self.partition));
        match start.filter(|start| start.next == next && self.position.next < next) {
            Some(start) if !enabled(Mutation::L6StartsWithoutMaximum) => self.skip_to(start),
            _ => self.advance_to(next),
        }
    }

    pub(super) fn classify_with_lookups(&mut self, event: &ParsedRecord<'_>, ts: Timestamp) -> RecordOutcome {
        match self.lookups.as_mut().map(|lookups| lookups.begin_record(&RawRecord::default())) {
            Some(Err(outcome)) => outcome,
            _ => self.classify_event(self.source(), &ParsedRecord { fields: &self.all_fields(event), ..*event }, ts),
        }
    }

    /// The fields of the last [`Self::event`] as views see them, with its lookups.
    #[must_use]
    pub fn all_fields<'r>(&self, event: &ParsedRecord<'r>) -> Vec<DecodedField<'r>> {
        let source = self.source_plan();
        let (inherited, rest) = event.fields.split_at(source.record_fields());
        let mut fields = inherited.to_vec();
        fields.resize(source.fields.len(), DecodedField::Missing);
        fields.extend_from_slice(rest);
        self.extractor.rewrite(&mut fields);
        self.write_lookups(0, &mut fields);
        fields
    }
}
