//! Replays the events of one entity through a shard, and lists what became of each.
//!
//! Records are decoded for three views: the entity's own, one without any filter, and one with only the filters. The
//! rows that a record lacks tell why it did not count. `lookups` has what a derived source adds.

mod lookups;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::lookups::RecordLookups;
use featuregrid_protocol::plan::{BackfillLog, DoubtCounters, Measure, MissingPolicy, Plan, ViewBackfill, ViewPlan};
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
const OWN_VIEW: u16 = 0;
const FILTERS_VIEW: u16 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventOutcome {
    Counted,
    Duplicate,
    /// By the `where` of the view or of the feature.
    Filtered,
    /// What the operator aggregates is null or invalid.
    NoValue,
    /// By the view, for a field of the wrong type.
    Rejected,
    /// An import has the events of its time.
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
    /// The newest ones.
    pub events: BTreeMap<(Timestamp, PartitionId, RowPlace), ListedEvent>,
    /// Also those that are not listed.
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
    /// What the operator aggregates.
    pub value: Option<Value>,
    pub lookups: Vec<ListedLookup>,
    /// Canonical; empty unless the source has `row_key`.
    pub row_key: Vec<u8>,
}

#[derive(Debug)]
pub struct EntityReplay {
    /// With the entity's view alone.
    plan: Arc<Plan>,
    query: ExplainQuery,
    hash: KeyHash,
    /// That of an aggregate, or else the one of all rows.
    measure: usize,
    shard: Shard,
    /// A shard keeps the ids of an import only while a backfill reads it.
    imported_ids: KnownIds,
    listed: Range<Timestamp>,
    listing: EventListing,
    reached: BTreeMap<PartitionId, LogCursor>,
    /// No event whose entity a flagged lookup has decided is newer.
    doubtful_until: Timestamp,
    /// The places of the current rows in the listing, by their row keys.
    listed_rows: BTreeMap<Vec<u8>, (Timestamp, PartitionId, RowPlace)>,
}

impl EntityReplay {
    /// Lists the events in `listed`. `is_found` tells that the entity has events, if only outside of the replay.
    #[must_use]
    pub fn new(plan: &Plan, query: &ExplainQuery, listed: Range<Timestamp>, is_found: bool) -> Self {
        let view = &plan.views[query.view];
        let feature = query.result.and_then(|result| view.features.get(result));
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
            measure: feature.map_or(0, |it| view.ladders[it.ladder].columns[it.column].measure),
            shard,
            imported_ids: KnownIds::default(),
            listed,
            listing: EventListing::default(),
            reached: BTreeMap::new(),
            doubtful_until: Timestamp::MIN,
            listed_rows: BTreeMap::new(),
        }
    }

    /// For records that were written under `in_force`, and are known to be events.
    #[must_use]
    pub fn decoder_of_events(&self, in_force: &Plan, partition: PartitionId, start: LogCursor) -> RecordDecoder {
        let own = &self.plan.views[0];
        // A record that was rejected and then replayed counts one time: the original is decoded here.
        let backfilled =
            Some(ViewBackfill { since: self.plan.index, ids: own.id, intervals: vec![(partition, 0..Offset::MAX)] });
        let probe = |filter, measure: &Measure| ViewPlan {
            filter,
            measures: vec![Measure { value: None, rank: None, marks: None, ..measure.clone() }].into(),
            backfilled: backfilled.clone(),
            ..own.clone()
        };
        let views = vec![
            ViewPlan { backfilled: backfilled.clone(), ..own.clone() },
            probe(None, &own.measures[0]),
            probe(own.filter.clone(), &own.measures[self.measure]),
        ];
        let plan = Plan { views: views.into(), sources: self.plan.sources_as_under(in_force), ..(*self.plan).clone() };
        RecordDecoder::new(Arc::new(plan), partition, start.into())
    }

    /// For records of the log, of which `in_force` decides whether they are events.
    #[must_use]
    pub fn decoder_of_log(&self, in_force: &Arc<Plan>, partition: PartitionId, start: LogCursor) -> RecordDecoder {
        // Its loader has decided that.
        if self.has_loader() {
            return self.decoder_of_events(in_force, partition, start);
        }
        let mut decoder = RecordDecoder::without_views(Arc::clone(in_force), partition, start.into()).of_log();
        decoder.project_with(self.decoder_of_events(in_force, partition, LogCursor::start(0)));
        decoder
    }

    fn has_loader(&self) -> bool {
        self.plan.has_segments(self.plan.views[0].source)
    }

    /// Whether [`Self::take`] must precede the next record. A decoder has only the lookups and the row of its last one.
    #[must_use]
    pub fn must_take(&self, decoder: &RecordDecoder) -> bool {
        decoder.is_full() || self.has_loader()
    }

    /// Applies what the decoder has decoded since the last call.
    pub fn take(&mut self, decoder: &mut RecordDecoder) {
        let partition = decoder.partition();
        if let Some(chunk) = decoder.cut() {
            let view = &self.plan.views[0];
            let counters = view.ladders.iter().filter_map(|ladder| view.doubt_counters(ladder));
            let doubts = counters.flat_map(|it| chunk.deltas.views.range(it.all())).map(|(id, _)| *id);
            self.doubtful_until = doubts.map(DoubtCounters::newest_event).fold(self.doubtful_until, Timestamp::max);
            let lookups = decoder.take_lookups();
            let row_key = decoder.changed_row().map_or(&[][..], |row| &row.key);
            if let Some(replaced) = self.listed_rows.remove(row_key) {
                self.listing.events.remove(&replaced);
                self.listing.count -= 1;
            }
            let own = chunk.rows.iter().filter(|row| row.head.hash == self.hash && row.key == self.query.key);
            for rows in own.collect::<Vec<_>>().chunk_by(|one, next| one.head.place == next.head.place) {
                self.take_event(partition, rows, &lookups, row_key);
            }
        }
        self.advance(partition, LogCursor { next: decoder.position().next, max: decoder.position().max }, None);
    }

    fn take_event(&mut self, partition: PartitionId, rows: &[Row<'_>], lookups: &RecordLookups, row_key: &[u8]) {
        let head = rows[0].head;
        let of_view = |view| rows.iter().find(|row| row.head.view == view);
        let plan = Arc::clone(&self.plan);
        let view = &plan.views[0];
        let duplicates = self.shard.rows(view.id).duplicate;
        let rules = plan.source_of(view).id_rules(partition);
        let is_imported_again = partition.is_import()
            && of_view(OWN_VIEW).is_some_and(|row| !self.imported_ids.admit(partition, view.id, row, rules));
        let applied = of_view(OWN_VIEW).filter(|_| !is_imported_again);
        self.advance(partition, LogCursor { next: head.place.offset() + 1, max: head.ts }, applied);
        if !self.listed.contains(&head.ts) || !row_key.is_empty() && head.place.is_retraction() {
            return;
        }
        let has_bit = |bits: u64| bits >> self.measure & 1 == 1;
        let outcome = match (of_view(OWN_VIEW), of_view(FILTERS_VIEW)) {
            _ if plan.source_of(view).is_replaced(partition, head.place.offset(), head.ts) => EventOutcome::Replaced,
            (None, None) => EventOutcome::Filtered,
            (None, Some(_)) => EventOutcome::Rejected,
            _ if is_imported_again || self.shard.rows(view.id).duplicate > duplicates => EventOutcome::Duplicate,
            (Some(own), _) if has_bit(own.head.present & !own.head.bad) => EventOutcome::Counted,
            (Some(own), Some(filters)) if filters.head.present == 0 && !has_bit(own.head.bad) => EventOutcome::Filtered,
            (Some(_), _) => EventOutcome::NoValue,
        };
        let field = self.query.result.and_then(|result| view.features.get(result)?.field.as_ref());
        let value = of_view(OWN_VIEW).and_then(|row| row_value(view, self.measure, field, row));
        let lookups = ListedLookup::all(plan.source_of(view), lookups.of_row(head.place.row().unwrap_or(0) as usize));
        self.listing.count += 1;
        let place = (head.ts, partition, head.place);
        self.listing.events.insert(place, ListedEvent { outcome, value, lookups, row_key: row_key.to_vec() });
        // An older row is listed again if the newer ones are deleted.
        if row_key.is_empty() {
            self.listing.trim();
        } else {
            self.listed_rows.insert(row_key.to_vec(), place);
        }
    }

    fn advance(&mut self, partition: PartitionId, to: LogCursor, row: Option<&Row<'_>>) {
        let reached = self.reached.entry(partition).or_insert(to);
        let before =
            std::mem::replace(reached, LogCursor { next: reached.next.max(to.next), max: reached.max.max(to.max) });
        let mut rows = RowBatch::default();
        row.into_iter().for_each(|row| rows.copy(row));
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

    /// Evaluates the query, after the partitions have passed the records up to `positions` that were not read.
    #[must_use]
    pub fn finish(mut self, positions: &BTreeMap<PartitionId, LogCursor>) -> (EntityExplanation, EventListing) {
        self.listing.trim();
        positions.iter().for_each(|(partition, to)| self.advance(*partition, *to, None));
        let Some(mut explanation) = self.shard.explain(&self.query) else {
            unreachable!("the one range has every key")
        };
        let view = &self.plan.views[0];
        let results = self.query.result.map_or(0..view.features.len(), |result| result..result + 1);
        let mut features = results.flat_map(|result| view.features_behind(result));
        let is_in_doubt = features.any(|it| explanation.reading.evaluation_time < it.whole_after(self.doubtful_until));
        explanation.reading.readings.iter_mut().for_each(|reading| reading.inexact_input |= is_in_doubt);
        (explanation, self.listing)
    }
}

#[cfg(test)]
mod tests;
