//! Replays the events of one entity through a private shard, and lists what happened to each event.
//!
//! Decoding an event for a view yields a *row*. A *measure* is a filter and an input value that a feature aggregates. A
//! row has one bit per measure in `present` (the event contributes) and in `bad` (its value is invalid).
//!
//! Records are decoded for three views: the entity's view, a copy without any filter, and a copy with only the filters.
//! Which of the three produce a row shows why an event was not aggregated. `lookups` adds the details for derived
//! sources.
//!
//! ```text
//! row in the entity's view   row in the view with only the filters   outcome
//! none                       none                                    the view's filter excludes the event
//! none                       any                                     the view rejects a field
//! without the measure        without the measure                     the feature's filter excludes the event
//! without the measure        with the measure                        the value is null
//! with the measure           any                                     counted, unless invalid or a duplicate
//! ```
//!
//! In a source with `row_key`, each record replaces the earlier one with its key, also in the listing.

mod lookups;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::derived::RecordLookups;
use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::{BackfillLog, Measure, MissingPolicy, Plan, ViewBackfill, ViewPlan};
use featuregrid_protocol::position::{LogCursor, PartitionCounters, PartitionPositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::row::{Row, RowBatch, RowPlace};
use featuregrid_protocol::shared::SharedVec;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;

pub use self::lookups::{ListedLookup, inexact_reason};
use crate::aggregate::row_value;
use crate::decode::RecordDecoder;
use crate::dedup::KnownIds;
use crate::shard::{EntityExplanation, ExplainQuery, Shard};

/// Older events are checked, but not listed.
const LISTED_EVENTS_MAX: usize = 1000;
/// The index of the entity's view among the three decoded views. View 1, without filters, only ensures that every event
/// yields a row.
const OWN_VIEW: u16 = 0;
/// The index of the view that has only the filters.
const FILTERS_VIEW: u16 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventOutcome {
    Counted,
    Duplicate,
    /// Excluded by the `where` of the view or of the feature.
    Filtered,
    /// The aggregated value is null or invalid.
    NoValue,
    /// Rejected by the view, because a field has the wrong type.
    Rejected,
    /// Replaced by an import that covers the event's time.
    Replaced,
}

impl EventOutcome {
    #[must_use]
    pub fn name(self) -> &'static str {
        ["counted", "duplicate", "filtered", "no_value", "rejected", "replaced"][self as usize]
    }
}

#[derive(Debug, Default)]
pub struct EventListing {
    /// The newest events.
    pub events: BTreeMap<(Timestamp, PartitionId, RowPlace), ListedEvent>,
    /// The total number of events, including those that are not listed.
    pub count: u64,
}

impl EventListing {
    fn trim(&mut self) {
        while self.events.len() > LISTED_EVENTS_MAX {
            self.events.pop_first();
        }
    }
}

#[derive(Debug)]
pub struct ListedEvent {
    pub outcome: EventOutcome,
    /// The value that the operator aggregates.
    pub value: Option<Value>,
    pub lookups: Vec<ListedLookup>,
    /// The canonical row key. Empty unless the source has `row_key`.
    pub row_key: Vec<u8>,
}

#[derive(Debug)]
pub struct EntityReplay {
    /// A copy of the plan that contains only the entity's view.
    plan: Arc<Plan>,
    query: ExplainQuery,
    hash: KeyHash,
    /// The measure of the explained feature, or else 0, the measure that counts all rows.
    measure: usize,
    shard: Shard,
    /// Deduplicates imported events, because a shard tracks their ids only during a backfill.
    imported_ids: KnownIds,
    /// The event times to list.
    listed: Range<Timestamp>,
    listing: EventListing,
    /// How far the shard has advanced in each partition.
    reached: BTreeMap<PartitionId, LogCursor>,
    /// An upper bound on the times of the events that an approximate lookup may have assigned to the wrong entity.
    doubtful_until: Timestamp,
    /// The evaluation time from which no changing row has an unknown join key or event time.
    placed_from: Timestamp,
    /// The places of the current rows in the listing, by their row keys.
    listed_rows: BTreeMap<Vec<u8>, (Timestamp, PartitionId, RowPlace)>,
}

impl EntityReplay {
    /// Starts a replay that lists the events in `listed`. `is_found` means that the entity has events, even if none is
    /// replayed.
    #[must_use]
    pub fn new(plan: &Plan, query: &ExplainQuery, listed: Range<Timestamp>, is_found: bool) -> Self {
        let view = &plan.views[query.view];
        let feature = query.result.and_then(|result| view.features.get(result));
        // An entity that is known to exist must get the values of empty windows instead of NOT_FOUND.
        let missing = if is_found { MissingPolicy::Empty } else { view.missing };
        let plan = Arc::new(Plan {
            views: vec![ViewPlan { missing, backfilled: None, ..view.clone() }].into(),
            row_views: Vec::new(),
            joined_views: SharedVec::default(),
            services: SharedVec::default(),
            sinks: Vec::new(),
            backfills: BackfillLog::default(),
            ..plan.clone()
        });

        let mut shard = Shard::new(plan.without_erasures());
        shard.add_range(RangeId::WHOLE, PartitionPositions::new());
        Self {
            plan,
            query: ExplainQuery { view: OWN_VIEW.into(), ..query.clone() },
            hash: KeyHash::of(&query.key),
            measure: feature.map_or(0, |feature| view.ladders[feature.ladder].columns[feature.column].measure),
            shard,
            imported_ids: KnownIds::default(),
            listed,
            listing: EventListing::default(),
            reached: BTreeMap::new(),
            doubtful_until: Timestamp::MIN,
            placed_from: Timestamp::MIN,
            listed_rows: BTreeMap::new(),
        }
    }

    /// A decoder for records that were written under `in_force` and are known to be accepted events.
    #[must_use]
    pub fn decoder_of_events(&self, in_force: &Plan, partition: PartitionId, start: LogCursor) -> RecordDecoder {
        let view = &self.plan.views[0];
        // A dead letter that an operator has appended again is in the log twice, but must count one time. This decoder
        // reads the original. Backfilled views skip the second copy, so mark the views as backfilled at all offsets.
        let backfilled =
            Some(ViewBackfill { since: self.plan.index, ids: view.id, intervals: vec![(partition, 0..Offset::MAX)] });
        // A probe is a copy of the view that evaluates filters but no value.
        let probe = |filter, measure: &Measure| ViewPlan {
            filter,
            measures: vec![Measure { value: None, rank: None, marks: None, ..measure.clone() }].into(),
            backfilled: backfilled.clone(),
            ..view.clone()
        };

        let views = vec![
            ViewPlan { backfilled: backfilled.clone(), ..view.clone() },
            probe(None, &view.measures[0]),
            probe(view.filter.clone(), &view.measures[self.measure]),
        ];
        let plan = Plan { views: views.into(), sources: self.plan.sources_as_under(in_force), ..(*self.plan).clone() };
        RecordDecoder::new(Arc::new(plan), partition, start.into())
    }

    /// A decoder for raw log records, where `in_force` decides which of them are accepted as events.
    #[must_use]
    pub fn decoder_of_log(&self, in_force: &Arc<Plan>, partition: PartitionId, start: LogCursor) -> RecordDecoder {
        // A loader has already decided which records are events.
        if self.has_loader() {
            return self.decoder_of_events(in_force, partition, start);
        }
        // The outer decoder only accepts or refuses each record, as ingest did. The inner one makes the rows of the
        // three views from the accepted records.
        let mut decoder = RecordDecoder::without_views(Arc::clone(in_force), partition, start.into()).of_log();
        decoder.project_with(self.decoder_of_events(in_force, partition, LogCursor::start(0)));
        decoder
    }

    /// Whether the records come from a copy that a loader has written to the object store, rather than from a topic.
    fn has_loader(&self) -> bool {
        self.plan.sources.has_segments(self.plan.views[0].source)
    }

    /// Whether [`Self::take`] must be called before the next record. A decoder retains the lookups and the changed row
    /// only for its last record.
    #[must_use]
    pub fn must_take(&self, decoder: &RecordDecoder) -> bool {
        decoder.is_full() || self.has_loader()
    }

    /// Applies what the decoder has decoded since the last call.
    pub fn take(&mut self, decoder: &mut RecordDecoder) {
        let partition = decoder.partition();
        if let Some(chunk) = decoder.cut() {
            self.note_doubts(&chunk.deltas);

            let lookups = decoder.take_lookups();
            let row_key = decoder.changed_row().map_or(&[][..], |row| &row.key);
            self.unlist_earlier_version(row_key);

            let entity_rows = chunk.rows.iter().filter(|row| row.head.hash == self.hash && row.key == self.query.key);
            // The rows of one event are adjacent, and share their place in the log.
            for rows in entity_rows.collect::<Vec<_>>().chunk_by(|one, next| one.head.place == next.head.place) {
                self.take_event(partition, rows, &lookups, row_key);
            }
        }
        self.advance(partition, LogCursor { next: decoder.position().next, max: decoder.position().max }, None);
    }

    /// Raises `doubtful_until` to the newest *doubt* of a chunk. A doubt is an event that an approximate lookup may
    /// have assigned to the wrong entity. Such an event may have no row for this entity, so only the chunk's counters,
    /// `deltas`, reveal it.
    fn note_doubts(&mut self, deltas: &PartitionCounters) {
        let view = &self.plan.views[0];
        let counters = view.ladders.iter().filter_map(|ladder| view.doubt_counters(ladder));
        let doubts = counters.filter_map(|ids| ids.newest_event_in(deltas));
        self.doubtful_until = doubts.fold(self.doubtful_until, Timestamp::max);
        self.placed_from = self.placed_from.max(self.plan.source_of(view).rows_placed_from(view, deltas));
    }

    /// Removes the listed record that a new record with this `row_key` replaces, if there is one.
    fn unlist_earlier_version(&mut self, row_key: &[u8]) {
        if let Some(replaced) = self.listed_rows.remove(row_key) {
            self.listing.events.remove(&replaced);
            self.listing.count -= 1;
        }
    }

    /// Applies and lists one event. `rows` has at most one row for each of the three views.
    fn take_event(&mut self, partition: PartitionId, rows: &[Row<'_>], lookups: &RecordLookups, row_key: &[u8]) {
        let head = rows[0].head;
        let own_row = rows.iter().find(|row| row.head.view == OWN_VIEW);
        let filters_row = rows.iter().find(|row| row.head.view == FILTERS_VIEW);
        let plan = Arc::clone(&self.plan);
        let view = &plan.views[0];

        // The shard reveals a duplicate only by incrementing this counter.
        let duplicates_before = self.shard.statistics().rows(view.id).duplicate;
        let rules = plan.source_of(view).id_rules(partition);
        let is_imported_again = match own_row {
            Some(row) if partition.is_import() => !self.imported_ids.admit(partition, view.id, row, rules),
            _ => false,
        };
        let applied = if is_imported_again { None } else { own_row };
        self.advance(partition, LogCursor { next: head.place.offset() + 1, max: head.ts }, applied);

        // A retraction only subtracts the previous version of a changing row, and is not an event to list.
        let is_retraction = !row_key.is_empty() && head.place.is_retraction();
        if !self.listed.contains(&head.ts) || is_retraction {
            return;
        }

        let outcome = if plan.source_of(view).is_replaced(partition, head.place.offset(), head.ts) {
            EventOutcome::Replaced
        } else {
            let is_duplicate = is_imported_again || self.shard.statistics().rows(view.id).duplicate > duplicates_before;
            self.classify(own_row, filters_row, is_duplicate)
        };

        let field = self.query.result.and_then(|result| view.features.get(result)?.field.as_ref());
        let value = own_row.and_then(|row| row_value(view, self.measure, field, row));
        let lookups = ListedLookup::all(plan.source_of(view), lookups.of_row(head.place.row().unwrap_or(0) as usize));
        self.listing.count += 1;
        let place = (head.ts, partition, head.place);
        self.listing.events.insert(place, ListedEvent { outcome, value, lookups, row_key: row_key.to_vec() });
        // Changing rows are trimmed only at the end, because an older row reappears if the newer ones are deleted.
        if row_key.is_empty() {
            self.listing.trim();
        } else {
            self.listed_rows.insert(row_key.to_vec(), place);
        }
    }

    /// Determines the outcome of an event from its rows in the entity's view and in the view with only the filters.
    fn classify(&self, own_row: Option<&Row<'_>>, filters_row: Option<&Row<'_>>, is_duplicate: bool) -> EventOutcome {
        let Some(row) = own_row else {
            // If the event passes the view's filter, then the view must have rejected the event.
            return if filters_row.is_some() { EventOutcome::Rejected } else { EventOutcome::Filtered };
        };

        let is_present = (row.head.present >> self.measure) & 1 == 1;
        let is_bad = (row.head.bad >> self.measure) & 1 == 1;
        // The only measure of the view with the filters is that of the feature.
        let fails_feature_filter = filters_row.is_some_and(|filters| filters.head.present == 0);
        if is_duplicate {
            EventOutcome::Duplicate
        } else if is_bad {
            EventOutcome::NoValue
        } else if is_present {
            EventOutcome::Counted
        } else if fails_feature_filter {
            EventOutcome::Filtered
        } else {
            EventOutcome::NoValue
        }
    }

    /// Sends the shard a frame that advances `partition` to `to`, and contains `row` if there is one.
    fn advance(&mut self, partition: PartitionId, to: LogCursor, row: Option<&Row<'_>>) {
        let reached = self.reached.entry(partition).or_insert(to);
        let before = *reached;
        reached.next = before.next.max(to.next);
        reached.max = before.max.max(to.max);

        let mut rows = RowBatch::default();
        if let Some(row) = row {
            rows.copy(row);
        }
        let chunk = DecodedChunk {
            index: self.plan.index,
            from: before.next,
            to: reached.next,
            max_before: before.max,
            max_after: reached.max,
            last_before: None,
            last_after: None,
            deltas: PartitionCounters::default(),
            rows,
        };
        self.shard.apply(&chunk.into_local_frame(partition), &RangeSet::from_iter([RangeId::WHOLE]));
    }

    /// Advances the partitions to `positions`, past any records that were not read, and evaluates the query.
    #[must_use]
    pub fn finish(mut self, positions: &BTreeMap<PartitionId, LogCursor>) -> (EntityExplanation, EventListing) {
        self.listing.trim();
        for (partition, to) in positions {
            self.advance(*partition, *to, None);
        }
        let Some(mut explanation) = self.shard.reader().explain(&self.query) else {
            unreachable!("the one range has every key")
        };

        let view = &self.plan.views[0];
        let results = self.query.result.map_or(0..view.features.len(), |result| result..result + 1);
        let mut features = results.flat_map(|result| view.features_behind(result));
        // Flag the result if a window still covers an event that may have gone to the wrong entity.
        let time = explanation.reading.evaluation_time;
        let is_in_doubt =
            time < self.placed_from || features.any(|feature| time < feature.whole_after(self.doubtful_until));
        for reading in explanation.reading.readings.iter_mut() {
            reading.inexact_input |= is_in_doubt;
        }
        (explanation, self.listing)
    }
}

#[cfg(test)]
mod tests;
