//! Puts the looked-up values of a record into the fields of a derived source (`docs/internals/protocols.md`, section L,
//! rule R3).
//!
//! A *derived source* has the records of its parent source, extended by the results of lookups. The results come from
//! one of two places:
//!
//! - The *derived log* stores a copy of each new record, with the results in a header.
//! - A *fill* computes the results for past records, and takes precedence over the header.
//!
//! A result that is approximate or absent has a *mark*. An automatic backfill, the *repair*, may correct it later.
//!
//! A record may contain several events, which `row` numbers. `Mutation` branches are deliberate bugs that only tests
//! enable.

use featuregrid_protocol::derived::{LookupId, LookupMark, LookupValue, RecordLookups};
use featuregrid_protocol::ids::{Offset, PartitionId, ViewId};
use featuregrid_protocol::limits::LOOKUP_BYTES_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{DerivedPast, DerivedPlan, DoubtCounters, LookupInput, Plan};
use featuregrid_protocol::position::{LogCursor, PartitionCounters, PartitionPosition};
use featuregrid_protocol::time::Timestamp;

use super::RecordDecoder;
use crate::decode::field::DecodedField;
use crate::decode::record::{DeadReason, ParsedRecord, RawRecord, RecordOutcome};
use crate::decode::record_reader::{RecordReader, source_of};

#[derive(Debug)]
pub(super) struct LookupSlots {
    inputs: Vec<LookupInput>,
    /// Where the derived log begins. Earlier records come from the parent, so a producer controls their headers, which
    /// must be ignored (trace L4).
    start: LogCursor,
    /// The encoded lookups from a fill, which replace the record's header.
    filled: Option<Vec<u8>>,
    /// The lookups of the current record.
    pub(super) current: RecordLookups,
    doubt_rules: Vec<DoubtRule>,
    /// Whether to also count all events that need a repair, for a training set.
    counts_marked: bool,
}

/// How to count the *doubts* of a view: the events for which a marked lookup has decided the entity.
///
/// For example, a view counts payments by the looked-up country of the merchant. If that lookup is marked, the payment
/// may be counted for the wrong country and be missing from any other. No single entity can carry the flag, so a doubt
/// flags the reads of the whole view.
#[derive(Debug)]
struct DoubtRule {
    /// The lookups that the view's key or filter uses.
    deciding_lookups: Vec<LookupId>,
    doubt_counters: Vec<DoubtCounters>,
}

impl LookupSlots {
    pub(super) fn new(plan: &Plan, partition: PartitionId, derived: &DerivedPlan) -> Self {
        let source = source_of(plan, partition);
        let rules = plan.views.iter().filter(|view| view.source == partition.source()).map(|view| DoubtRule {
            // A view's first aggregate (measure 0) counts all its rows, and so depends only on its key and filter.
            deciding_lookups: derived.inputs_of_measure(view, 0).iter().map(|input| input.id).collect(),
            doubt_counters: view.ladders.iter().filter_map(|ladder| view.doubt_counters(ladder)).collect(),
        });

        Self {
            inputs: derived.inputs.clone(),
            start: if partition.is_import() {
                // Imported records never come from the derived log, so their headers are always ignored.
                LogCursor::start(Offset::MAX)
            } else {
                source.past.derived.start_of(partition)
            },
            filled: None,
            current: RecordLookups::default(),
            doubt_rules: rules.collect(),
            counts_marked: source.past.derived.is_recorded,
        }
    }

    /// Adopts the parent's maximum event time when `offset` reaches the start of the derived log, which has no earlier
    /// records of its own (trace L6).
    #[inline]
    pub(super) fn pass_start(&self, offset: Offset, position: &mut PartitionPosition) {
        if offset >= self.start.next && !enabled(Mutation::L6StartsWithoutMaximum) {
            position.max = position.max.max(self.start.max);
        }
    }

    /// Loads the lookups of `record`. The error is the outcome of a record that yields no events in the derived source.
    pub(super) fn begin_record(&mut self, record: &RawRecord<'_>) -> Result<(), RecordOutcome> {
        self.current = RecordLookups::default();
        if record.repeats_rejected() {
            return Err(RecordOutcome::Unmatched);
        }

        let bytes = self.filled.as_deref().or_else(|| self.recorded(record)).unwrap_or_default();
        if bytes.len() > LOOKUP_BYTES_MAX {
            return Err(RecordOutcome::Dead(DeadReason::TooLarge));
        }
        // If the values are absent or undecodable, all lookups are treated as unfilled.
        self.current = RecordLookups::decode(bytes).unwrap_or_default();
        Ok(())
    }

    /// The encoded lookups in the record's header, if the record is from the derived log.
    fn recorded<'r>(&self, record: &RawRecord<'r>) -> Option<&'r [u8]> {
        if record.offset >= self.start.next { record.headers.last(RecordLookups::HEADER) } else { None }
    }

    /// The encoded lookups in the record's header, if a fill has replaced them.
    pub(super) fn superseded<'r>(&self, record: &RawRecord<'r>) -> Option<&'r [u8]> {
        if self.filled.is_some() { self.recorded(record) } else { None }
    }

    /// Whether an erasure has emptied the fill's entry for the next record, because its values identified an erased
    /// key.
    pub(super) fn is_erased(&self) -> bool {
        self.filled.as_ref().is_some_and(Vec::is_empty)
    }

    fn find(&self, row: usize, id: LookupId) -> Option<&LookupValue> {
        self.current.of_row(row).iter().find(|value| value.id == id)
    }

    /// The mark of a lookup, if it makes results inexact. A lookup without a recorded value is `Unfilled`.
    fn flagged_mark(&self, row: usize, id: LookupId) -> Option<LookupMark> {
        let mark = match self.find(row, id) {
            Some(lookup) => lookup.mark?,
            None => LookupMark::Unfilled,
        };
        mark.is_flagged().then_some(mark)
    }

    /// Writes each looked-up value to its slot, and the name of its mark to the following slot.
    pub(super) fn write(&self, row: usize, fields: &mut [DecodedField<'_>]) {
        for &LookupInput { id, slot, .. } in &self.inputs {
            let found = self.find(row, id);
            let mark = self.flagged_mark(row, id);
            fields[slot] = found.map_or(DecodedField::Null, |lookup| DecodedField::of_value(&lookup.value));
            fields[slot + 1] = mark.map_or(DecodedField::Null, |mark| DecodedField::Text(mark.name().into()));
        }
    }

    pub(super) fn count_doubts(&self, row: usize, time: Timestamp, counters: &mut PartitionCounters) {
        // Doubts are stored as the row counts of synthetic view ids.
        let mut count = |id: ViewId| counters.views.entry(id).or_default().rows += 1;
        for DoubtRule { deciding_lookups, doubt_counters } in &self.doubt_rules {
            let most_severe = deciding_lookups.iter().filter_map(|id| self.flagged_mark(row, *id)).max();
            let Some(mark) = most_severe else { continue };
            for ids in doubt_counters {
                // A doubt lasts until a repair or, if no repair would help, until the windows have passed its day.
                count(if mark.needs_repair() { ids.until_repair() } else { ids.of_day(time) });
            }
        }

        let needs_repair = |input: &LookupInput| self.flagged_mark(row, input.id).is_some_and(LookupMark::needs_repair);
        if self.counts_marked && self.inputs.iter().any(needs_repair) {
            count(DerivedPast::MARKED_EVENTS);
        }
    }
}

impl RawRecord<'_> {
    /// Whether this is a replayed dead letter: a second copy of a record that the views of its source rejected. Derived
    /// sources already include the original, and would count the event twice (trace L3).
    pub(crate) fn repeats_rejected(&self) -> bool {
        self.headers.rejected_offset().is_some() && !enabled(Mutation::L3CopiesReplay)
    }
}

impl RecordDecoder {
    /// Sets the encoded lookups that replace the headers of the next records. Has no effect unless the source is
    /// derived.
    pub fn set_filled_lookups(&mut self, filled: Option<&[u8]>) {
        if let Some(lookups) = self.kind.lookups_mut() {
            lookups.filled = filled.map(<[u8]>::to_vec);
        }
    }

    /// Whether a fill has values for the record.
    #[must_use]
    pub fn has_filled_lookups(&self) -> bool {
        self.kind.lookups().is_some_and(|lookups| lookups.filled.is_some() && !lookups.is_erased())
    }

    /// Takes the lookups of the last record, which must have been accepted.
    pub fn take_lookups(&mut self) -> RecordLookups {
        self.kind.lookups_mut().map(|lookups| std::mem::take(&mut lookups.current)).unwrap_or_default()
    }

    /// Moves past the offsets before `next`, which have no records, like [`Self::advance_to`].
    ///
    /// If the `later` plan re-adds a removed source, its derived log may start anew at `next`. The decoder's own plan
    /// does not have that start, so the maximum event time there is taken from `later`.
    pub fn advance_towards(&mut self, next: Offset, later: &Plan) {
        let partition = self.reader.partition;
        let Some(source) = later.source(partition.source()) else { return self.advance_to(next) };
        let start = source.past.derived.start_of(partition);
        let reaches_start = start.next == next && self.chunk.position.next < next;
        if reaches_start && !enabled(Mutation::L6StartsWithoutMaximum) {
            // Advances to `start.next`, and raises the maximum event time to `start.max`.
            self.skip_to(start);
        } else {
            self.advance_to(next);
        }
    }

    /// The fields of the last [`Self::event`] as views see them, with its lookups.
    #[must_use]
    pub fn all_fields<'r>(&self, event: &ParsedRecord<'r>) -> Vec<DecodedField<'r>> {
        fields_with_lookups(&self.reader, self.kind.lookups(), event)
    }
}

/// Rewrites the fields of a record that was read from columns, and inserts the looked-up values.
pub(super) fn fields_with_lookups<'r>(
    reader: &RecordReader,
    lookups: Option<&LookupSlots>,
    event: &ParsedRecord<'r>,
) -> Vec<DecodedField<'r>> {
    let source = reader.source_plan();
    // The looked-up fields go between the parent's fields and the rest (event time and event id).
    let (inherited, rest) = event.fields.split_at(source.record_fields());
    let mut fields = inherited.to_vec();
    fields.resize(source.fields.len(), DecodedField::Missing);
    fields.extend_from_slice(rest);

    reader.extractor.rewrite(&mut fields);
    if let Some(lookups) = lookups {
        lookups.write(0, &mut fields);
    }
    fields
}
