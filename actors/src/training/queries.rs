//! The queries of a training set. Each has a view, a key, an evaluation time and a visibility cutoff. The cutoff is
//! either a time or a *token*: the offsets that a served reply included.
//!
//! A record is *applied* when it becomes visible to reads. An *import* supplies past events from files, through a
//! partition of its own. A *derived source* adds lookups to the events of its parent, which is also called its *root*.
//!
//! A training set uses `TrainingQueries` in three steps. `push` adds the queries. Then the records are decoded, guided
//! by `scope`, `filter` and `clocks`. Finally, `resolve` stores what the decoding has found, and the queries are ready
//! for the replay.

use std::collections::BTreeMap;

use std::sync::Arc;

use featuregrid_protocol::history::HistoryLink;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::{Plan, SourcePlan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::{Span, Timestamp};
use hashbrown::HashTable;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::ResultBatch;
use super::clocks::{PartitionCutoff, QueryClocks};
use super::event_rows::EventPlace;
use super::facts::HistoryFacts;
use super::filter::KeyFilter;
use super::history::TrainingHistoryError;
use super::timeline::EventTimeline;
use crate::shard::ViewReading;
use crate::window::LookupTime;

/// Which events count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrainingMode {
    /// Events that were visible at the time of the query, as in serving.
    AsKnown,
    /// All events before the evaluation time.
    AsHappened,
}

/// The events visible to a query. Used only in as-known mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VisibilityCutoff {
    /// Events applied by this time on the node's clock.
    At(Timestamp),
    /// Events below these offsets, the token of a reply.
    Token(OffsetVector),
    /// In the source of this event, the events up to it. In other sources, those that were applied by its arrival. This
    /// cutoff also separates events with equal times in as-happened mode.
    Event(EventPlace),
}

impl VisibilityCutoff {
    /// The time by which the visible events were applied. `None` for a token.
    #[must_use]
    pub fn known_at(&self) -> Option<Timestamp> {
        match self {
            Self::At(time) | Self::Event(EventPlace { arrival: time, .. }) => Some(*time),
            Self::Token(_) => None,
        }
    }

    /// What a query with this evaluation time sees of a partition.
    #[must_use]
    pub fn in_partition(&self, as_of: Timestamp, partition: PartitionId) -> PartitionCutoff {
        match self {
            Self::At(time) | Self::Event(EventPlace { arrival: time, .. }) => PartitionCutoff::AppliedBy(*time),
            Self::Token(token) => token_cutoff(token, as_of, partition),
        }
    }
}

/// The cutoff of a token in one partition. Imported rows are visible from their own time on, unless the token specifies
/// how many of them it includes.
#[inline]
pub(super) fn token_cutoff(token: &OffsetVector, as_of: Timestamp, partition: PartitionId) -> PartitionCutoff {
    if partition.is_import() && !token.0.contains_key(&partition) {
        PartitionCutoff::AppliedBy(as_of)
    } else {
        PartitionCutoff::BeforeOffset(token.get(partition))
    }
}

/// A query, with entity and token interned.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrainingQuery {
    pub(super) entity: u32,
    pub(super) as_of: Timestamp,
    pub(super) cutoff: InternedCutoff,
    /// In as-known mode, the maximum event time among the records of the source that the query sees.
    pub(super) clock: Timestamp,
}

/// A [`VisibilityCutoff`] with its token interned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InternedCutoff {
    /// No cutoff, in as-happened mode.
    Nothing,
    /// In as-happened mode, the cutoff of a lookup for the changes of a source with `row_key`.
    ChangedBy(Timestamp),
    At(Timestamp),
    /// Index into [`TrainingQueries::tokens`].
    Token(u32),
    /// Index into [`TrainingQueries::events`].
    Event(u32),
}

/// One entity of one view.
#[derive(Clone, Debug)]
pub(super) struct QueriedEntity {
    pub(super) view: u16,
    pub(super) hash: KeyHash,
    /// Short keys are inline, which saves a cache miss.
    pub(super) key: SmallVec<u8, 16>,
}

impl QueriedEntity {
    #[inline]
    fn new(view: usize, key: &[u8]) -> Self {
        Self { view: view as u16, hash: KeyHash::of(key), key: SmallVec::from(key) }
    }

    #[inline]
    pub(super) fn is(&self, view: u16, key: &[u8]) -> bool {
        self.view == view && *self.key == *key
    }
}

/// What the decoding of records needs to know about all queries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct QueryScope {
    pub known: TrainingMode,
    /// By source, the earliest event time that can affect a query; `Timestamp::MIN` if unbounded.
    earliest: BTreeMap<SourceId, Timestamp>,
    /// The largest offsets of the tokens.
    token_ends: OffsetVector,
    /// Whether any query has a token as its cutoff.
    has_tokens: bool,
    /// Whether any query has a time as its cutoff.
    has_times: bool,
    /// The latest time in a [`VisibilityCutoff::At`].
    known_until: Timestamp,
    /// The latest evaluation time.
    last_as_of: Timestamp,
}

/// Where the records end that as-known queries can see in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VisibleEnd {
    /// All records before this offset must be read.
    offset: Offset,
    /// All records that were applied by this time must be read too. `None` if no query has a cutoff by time.
    applied: Option<Timestamp>,
    /// The log time at which the end is likely.
    pub expected: Timestamp,
}

impl VisibleEnd {
    /// Whether no query sees any record after this point of the history.
    #[must_use]
    pub fn is_reached_at(&self, link: &HistoryLink) -> bool {
        link.next >= self.offset && self.applied.is_none_or(|applied| link.applied > applied)
    }
}

impl QueryScope {
    /// An empty scope, without queries.
    #[must_use]
    pub fn new(known: TrainingMode) -> Self {
        Self {
            known,
            earliest: BTreeMap::new(),
            token_ends: OffsetVector::default(),
            has_tokens: false,
            has_times: false,
            known_until: Timestamp::MIN,
            last_as_of: Timestamp::MIN,
        }
    }

    /// A scope in which every record must tell its arrival, unless the mode ignores arrivals.
    #[must_use]
    pub fn with_arrivals(known: TrainingMode) -> Self {
        Self { has_times: known == TrainingMode::AsKnown, ..Self::new(known) }
    }

    /// Extends the scope by that of other queries.
    pub fn add(&mut self, other: &Self) {
        for (source, time) in &other.earliest {
            self.reach(*source, *time);
        }
        self.token_ends.raise(&other.token_ends);
        self.has_tokens |= other.has_tokens;
        self.has_times |= other.has_times;
        self.known_until = self.known_until.max(other.known_until);
        self.last_as_of = self.last_as_of.max(other.last_as_of);
    }

    /// Extends the needed events of a source back to `time`.
    pub fn reach(&mut self, source: SourceId, time: Timestamp) {
        let earliest = self.earliest.entry(source).or_insert(time);
        *earliest = time.min(*earliest);
    }

    /// The earliest event time of `source` that can affect any query; `None` if unbounded, and `Timestamp::MAX` if no
    /// query reads the source.
    #[must_use]
    pub fn earliest_needed(&self, source: SourceId) -> Option<Timestamp> {
        match self.earliest.get(&source) {
            None => Some(Timestamp::MAX),
            Some(&time) if time > Timestamp::MIN => Some(time),
            Some(_) => None,
        }
    }

    /// Where reading a partition may stop, or `None` if it must be read to its end. In as-happened mode, a replayed
    /// late event can follow at any distance, and so can a backdated row of a table.
    #[must_use]
    pub fn visible_end(&self, plan: &Plan, partition: PartitionId) -> Option<VisibleEnd> {
        let root = plan.sources.root_partition(partition);
        if self.known == TrainingMode::AsHappened || plan.sources.has_table_log(root.source()) {
            return None;
        }

        // Derived sources have the offsets of their parent, and may be computed from its records.
        let token_ends =
            self.token_ends.0.iter().filter(|(of, _)| plan.sources.root_partition(**of) == root).map(|(_, end)| *end);
        // A *backlog* is what a topic already had when the cluster first started. Such records count as visible from
        // their event time on, whenever they were applied, so the whole backlog must be read.
        let related = plan.sources.with_ids().filter(|(id, _)| plan.sources.root_source(*id) == root.source());
        let backlogs = related.filter_map(|(_, source)| source.past.backlog_ends.get(&root.number()).copied());
        Some(VisibleEnd {
            offset: token_ends.chain(backlogs).max().unwrap_or(0),
            applied: self.has_times.then_some(self.known_until),
            expected: self.last_as_of.max(self.known_until),
        })
    }

    /// Whether it matters when records became visible. Even a token may limit imported rows by time.
    pub(super) fn needs_applied_at(&self, plan: &Plan) -> bool {
        self.has_times || (self.has_tokens && plan.sources.iter().any(|source| source.past.import.is_some()))
    }

    /// # Errors
    /// [`TrainingHistoryError::UnknownPartition`] if a token has records of a partition that was not read.
    pub fn check(&self, plan: &Plan, facts: &HistoryFacts) -> Result<(), TrainingHistoryError> {
        let was_read = |partition: PartitionId| facts.partitions.contains_key(&partition);
        for (&partition, &offset) in &self.token_ends.0 {
            if offset == 0 || partition.is_import() {
                continue;
            }
            // A derived source may be computed from the records of its root.
            if !was_read(partition) && !was_read(plan.sources.root_partition(partition)) {
                return Err(TrainingHistoryError::UnknownPartition {
                    partition: plan.sources.partition_name(partition),
                    offset,
                });
            }
        }
        Ok(())
    }
}

/// Supplies the request values of each query and receives its result.
pub trait QueryHandler {
    /// The request values of these queries, with one row for each. By default, there are none.
    fn request_values(&self, _queries: &[u32]) -> TypedRequestColumns {
        TypedRequestColumns::default()
    }

    fn on_results(&mut self, batch: &ResultBatch);
}

impl<F: FnMut(usize, ViewReading)> QueryHandler for F {
    fn on_results(&mut self, batch: &ResultBatch) {
        for result in batch.results() {
            self(result.query, result.to_reading());
        }
    }
}

/// All queries of a training set, or those for a part of its keys.
#[derive(Debug)]
pub struct TrainingQueries {
    pub(super) plan: Arc<Plan>,
    scope: QueryScope,
    pub(super) list: Vec<TrainingQuery>,
    pub(super) entities: Vec<QueriedEntity>,
    /// The hash and the index of each entity. With the hash, only likely matches need a key comparison.
    index: HashTable<(u64, u32)>,
    /// By view, the maximum age of a row that can affect a read; `None` if unbounded.
    reaches: Vec<Option<Span>>,
    pub(super) tokens: Vec<OffsetVector>,
    /// The last events that queries see, each in the source of its query.
    pub(super) events: Vec<EventPlace>,
    /// When the first load of each table became visible.
    loaded_at: BTreeMap<SourceId, Timestamp>,
    pub(super) timelines: BTreeMap<PartitionId, EventTimeline>,
    /// Bytes of keys and tokens.
    heap_bytes: usize,
}

/// Adds queries, and finds their entities a block at a time, so that the cache misses overlap. Dropping it completes the
/// last block.
#[derive(Debug)]
pub struct QueryAppender<'q> {
    queries: &'q mut TrainingQueries,
    /// The entities of the last queries of the list, which do not have their indexes yet.
    pending: Vec<QueriedEntity>,
}

impl QueryAppender<'_> {
    /// As [`TrainingQueries::push`].
    pub fn push(&mut self, view: usize, key: &[u8], as_of: Timestamp, cutoff: &VisibilityCutoff) {
        self.queries.push_for_entity(u32::MAX, view, as_of, cutoff);
        self.pending.push(QueriedEntity::new(view, key));
        if self.pending.len() == INTERNED_TOGETHER {
            self.intern_pending();
        }
    }

    /// As [`TrainingQueries::bytes`], without the clocks.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.queries.own_bytes()
    }

    fn intern_pending(&mut self) {
        let queries = &mut *self.queries;
        for queried in &self.pending {
            let hash = KeyFilter::hash(queried.view, queried.hash);
            let found = queries.index.find(hash, |(other, _)| *other == hash);
            std::hint::black_box(found.map(|(_, entity)| queries.entities[*entity as usize].key.len()));
        }
        let first = queries.list.len() - self.pending.len();
        for (query, queried) in (first..).zip(self.pending.drain(..)) {
            queries.list[query].entity = queries.intern_entity(queried);
        }
    }
}

impl Drop for QueryAppender<'_> {
    fn drop(&mut self) {
        self.intern_pending();
    }
}

const INTERNED_TOGETHER: usize = 128;
/// Approximate memory per offset of a token.
const OFFSET_BYTES: usize = 24;

impl TrainingQueries {
    #[must_use]
    pub fn new(plan: Arc<Plan>, known: TrainingMode) -> Self {
        Self {
            reaches: plan.views.iter().map(ViewPlan::reach).collect(),
            plan,
            scope: QueryScope::new(known),
            list: Vec::new(),
            entities: Vec::new(),
            index: HashTable::new(),
            tokens: Vec::new(),
            events: Vec::new(),
            loaded_at: BTreeMap::new(),
            timelines: BTreeMap::new(),
            heap_bytes: 0,
        }
    }

    /// Adds a query for `view`, an index into the plan, and the canonical `key`. Queries are numbered from 0 in
    /// insertion order.
    ///
    /// # Panics
    /// If the plan has no such view, or the number of entities exceeds 32 bits.
    pub fn push(&mut self, view: usize, key: &[u8], as_of: Timestamp, cutoff: &VisibilityCutoff) {
        let entity = self.intern_entity(QueriedEntity::new(view, key));
        self.push_for_entity(entity, view, as_of, cutoff);
    }

    /// For many queries, a faster way to [`Self::push`] them. Reserves room for `expected` queries.
    pub fn appender(&mut self, expected: usize) -> QueryAppender<'_> {
        self.list.reserve_exact(expected);
        QueryAppender { queries: self, pending: Vec::with_capacity(INTERNED_TOGETHER) }
    }

    fn push_for_entity(&mut self, entity: u32, view: usize, as_of: Timestamp, cutoff: &VisibilityCutoff) {
        let earliest = self.reaches[view].map_or(Timestamp::MIN, |reach| as_of - reach);
        self.scope.reach(self.plan.views[view].source, earliest);
        self.scope.last_as_of = self.scope.last_as_of.max(as_of);

        if let Some(time) = cutoff.known_at().filter(|_| self.scope.known == TrainingMode::AsKnown) {
            self.scope.has_times = true;
            self.scope.known_until = self.scope.known_until.max(time);
        }

        let sources = &self.plan.sources;
        let source = self.plan.views[view].source;
        let is_own = |event: &EventPlace| sources.root_source(event.partition.source()) == sources.root_source(source);
        let mut clock = Timestamp::MIN;
        let cutoff = match (self.scope.known, cutoff) {
            (TrainingMode::AsKnown, VisibilityCutoff::Event(event)) if is_own(event) => {
                clock = event.time;
                self.intern_event(EventPlace { partition: event.partition.in_source(source), ..*event })
            }
            // A read at the time of the event sees no event with that time anyway.
            (TrainingMode::AsHappened, VisibilityCutoff::Event(event)) if is_own(event) && as_of > event.time => {
                let partition = event.partition.in_source(source);
                self.intern_event(EventPlace { arrival: Timestamp::MIN, partition, ..*event })
            }
            (TrainingMode::AsHappened, _) => InternedCutoff::Nothing,
            (
                TrainingMode::AsKnown,
                VisibilityCutoff::At(time) | VisibilityCutoff::Event(EventPlace { arrival: time, .. }),
            ) => InternedCutoff::At(*time),
            (TrainingMode::AsKnown, VisibilityCutoff::Token(token)) => {
                InternedCutoff::Token(self.intern_token(view, token))
            }
        };
        self.list.push(TrainingQuery { entity, as_of, cutoff, clock });
    }

    fn intern_event(&mut self, event: EventPlace) -> InternedCutoff {
        // Consecutive queries often share an event, because one row of the training set reads several views.
        if self.events.last() != Some(&event) {
            self.heap_bytes += size_of::<EventPlace>();
            self.events.push(event);
        }
        InternedCutoff::Event(self.events.len() as u32 - 1)
    }

    /// Like [`Self::push`], for a lookup. The mode must be as-happened.
    pub fn push_lookup(&mut self, view: usize, key: &[u8], time: LookupTime) {
        self.push(view, key, time.at, &VisibilityCutoff::At(time.at));
        if self.plan.sources.has_row_key(self.plan.views[view].source)
            && let Some(query) = self.list.last_mut()
        {
            query.cutoff = InternedCutoff::ChangedBy(time.cutoff);
        }
    }

    /// Stores the token of a query for `view`, extends the scope by the token, and returns its index in `tokens`.
    #[inline]
    fn intern_token(&mut self, view: usize, token: &OffsetVector) -> u32 {
        // For a derived source, add its offsets to a token that has only the parent's.
        let token = &*self.plan.sources.token_of(self.plan.views[view].source, token);
        // Consecutive queries often share a token, because one row of the training set reads several views.
        if self.tokens.last() != Some(token) {
            self.heap_bytes += size_of::<OffsetVector>() + token.0.len() * OFFSET_BYTES;
            self.scope.has_tokens = true;
            self.scope.token_ends.raise(token);
            self.tokens.push(token.clone());
        }
        self.tokens.len() as u32 - 1
    }

    /// Interns an entity and returns its index.
    #[inline]
    fn intern_entity(&mut self, queried: QueriedEntity) -> u32 {
        let hash = KeyFilter::hash(queried.view, queried.hash);
        let is_match = |(other, entity): &(u64, u32)| {
            *other == hash && self.entities[*entity as usize].is(queried.view, &queried.key)
        };
        if let Some((_, known)) = self.index.find(hash, is_match) {
            return *known;
        }

        let entity = self.entities.len();
        assert!(entity < u32::MAX as usize, "entities are numbered in 32 bits");
        self.heap_bytes += queried.key.len();
        self.entities.push(queried);
        self.index.insert_unique(hash, (hash, entity as u32), |(hash, _)| *hash);
        entity as u32
    }

    #[must_use]
    pub fn scope(&self) -> &QueryScope {
        &self.scope
    }

    /// The [`KeyFilter::hash`] of each entity.
    pub fn entity_hashes(&self) -> impl Iterator<Item = u64> {
        self.index.iter().map(|(hash, _)| *hash)
    }

    #[must_use]
    pub fn filter(&self) -> KeyFilter {
        let mut filter = KeyFilter::with_capacity(self.entities.len());
        for hash in self.entity_hashes() {
            filter.insert(hash);
        }
        filter
    }

    /// Prepares the computation of each query's `clock`. The result has the cutoffs of all queries. The caller shows it
    /// the records, and passes the clocks that it finds to `resolve`.
    #[must_use]
    pub fn clocks(&self) -> QueryClocks {
        let mut clocks = QueryClocks::default();
        for (number, query) in (0..).zip(&self.list) {
            match query.cutoff {
                InternedCutoff::Nothing | InternedCutoff::ChangedBy(_) => {}
                InternedCutoff::At(time) => clocks.push_time(number, self.view_of(query).source, time),
                InternedCutoff::Event(_) if self.scope.known == TrainingMode::AsHappened => {}
                // Of the events that arrived together, the query's own is the newest that it sees. `push` has already
                // raised the clock to that event.
                InternedCutoff::Event(index) => {
                    let before = self.events[index as usize].arrival - Span::TICK;
                    clocks.push_time(number, self.view_of(query).source, before);
                }
                InternedCutoff::Token(index) => {
                    let token = &self.tokens[index as usize];
                    let source = self.view_of(query).source;
                    let logs = token.0.keys().copied().filter(|id| id.source() == source && !id.is_import());
                    let import = self.source_of(query).past.import.as_ref().map(|_| PartitionId::import(source));
                    for partition in logs.chain(import) {
                        clocks.push(number, partition, token_cutoff(token, query.as_of, partition));
                    }
                }
            }
        }
        clocks
    }

    /// Completes the queries with what the decoding of records has found: their clocks, the first loads of tables, the
    /// times of events, and which events are missing.
    pub fn resolve(&mut self, clocks: impl Iterator<Item = (u32, Timestamp)>, facts: &HistoryFacts) {
        for (query, clock) in clocks {
            // A query with a token gets one time for each partition, of which the latest counts.
            let latest = &mut self.list[query as usize].clock;
            *latest = clock.max(*latest);
        }

        self.loaded_at =
            facts.partitions.iter().filter_map(|(id, span)| Some((id.source(), span.loaded_at?))).collect();
        self.timelines.clone_from(&facts.timelines);

        self.add_doubts(facts);
        self.lift_version_limits_for_tokens();
        self.add_missing_events(facts);
    }

    /// Records the *doubts* in the plan. A doubt is an event that an approximate lookup may have assigned to the wrong
    /// entity, or a changing row whose entity or time is unknown.
    fn add_doubts(&mut self, facts: &HistoryFacts) {
        let changing = Vec::from_iter(self.plan.sources.ids().filter(|source| self.plan.sources.has_row_key(*source)));
        for source in self.plan.derivations().derived_sources().into_iter().chain(changing) {
            // Doubts are counted in `counters.views` under special ids. The ids of real views are copied too, which is
            // harmless.
            let counted = facts.counters.get(&source).into_iter().flat_map(|counters| counters.views.keys().copied());
            Arc::make_mut(&mut self.plan).sources[source].past.derived.doubts.extend(counted);
        }
    }

    /// For a source with `row_key`, the row versions before its first load (`versions_from`) count as unknown. Lifts
    /// that limit if all queries have tokens: a reply with a token was served after the first load, so it had all rows,
    /// whatever its `as_of` was.
    fn lift_version_limits_for_tokens(&mut self) {
        if self.scope.has_tokens && !self.scope.has_times && !self.plan.row_views.is_empty() {
            for source in Arc::make_mut(&mut self.plan).sources.iter_mut() {
                source.past.versions_from = Timestamp::MIN;
            }
        }
    }

    /// Treats the events that the input lacks as deleted, so that the windows that reach them report partial coverage.
    fn add_missing_events(&mut self, facts: &HistoryFacts) {
        if !facts.newest_missing.is_empty() {
            let plan = Arc::make_mut(&mut self.plan);
            for (source, missing) in &facts.newest_missing {
                let past = &mut plan.sources[*source].past;
                past.newest_deleted = past.newest_deleted.max(*missing);
                if let Some(import) = &mut past.import {
                    import.missing_before = import.missing_before.max(*missing);
                }
            }
            // Recompute the coverage of the features from the times that were just raised.
            plan.cover_from_start();
        }
    }

    /// The approximate memory that the queries need until they are evaluated.
    #[must_use]
    pub fn bytes(&self, clocks: &QueryClocks) -> usize {
        self.own_bytes() + clocks.bytes()
    }

    fn own_bytes(&self) -> usize {
        // The additional `u32`s are the indexes that group queries and entities for the replay.
        let query = size_of::<TrainingQuery>() + size_of::<u32>();
        let entity = size_of::<QueriedEntity>() + size_of::<(u64, u32)>() + 3 * size_of::<u32>();
        self.list.len() * query + self.entities.len() * entity + self.heap_bytes
    }

    pub(super) fn view_of(&self, query: &TrainingQuery) -> &ViewPlan {
        &self.plan.views[usize::from(self.entities[query.entity as usize].view)]
    }

    pub(super) fn source_of(&self, query: &TrainingQuery) -> &SourcePlan {
        self.plan.source_of(self.view_of(query))
    }

    /// Whether the query reads a table whose first load was complete at the query's cutoff. False if the loads are
    /// unknown.
    pub(super) fn sees_first_load(&self, query: &TrainingQuery) -> bool {
        let source = self.view_of(query).source;
        let Some(load_end) = self.source_of(query).past.first_load_end else { return false };
        // The last offset of a load has no record.
        let records_end = load_end.saturating_sub(1);
        match query.cutoff {
            InternedCutoff::Nothing | InternedCutoff::ChangedBy(_) | InternedCutoff::Event(_) => false,
            InternedCutoff::At(time) => {
                // An empty load has no record that could tell its time, and counts as complete at any time.
                records_end == 0 || self.loaded_at.get(&source).is_some_and(|loaded| *loaded <= time)
            }
            InternedCutoff::Token(index) => {
                self.tokens[index as usize].get(PartitionId::of_table(source)) >= records_end
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_is_reached_after_the_last_token_and_after_a_record_that_no_time_sees() {
        let link =
            |next, applied| HistoryLink { next, max: Timestamp(0), logged: Timestamp(0), applied: Timestamp(applied) };
        let end = VisibleEnd { offset: 10, applied: Some(Timestamp(5)), expected: Timestamp(0) };
        assert_eq!([link(9, 6), link(10, 5), link(10, 6)].map(|link| end.is_reached_at(&link)), [false, false, true]);
        assert!(VisibleEnd { applied: None, ..end }.is_reached_at(&link(10, i64::MIN)));
    }
}
