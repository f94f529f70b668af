//! The queries of a training set: view, key, evaluation time and visibility cutoff.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use branches::prefetch_read_data;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::row::{RowBatch, RowHead};
use featuregrid_protocol::time::{Span, Timestamp};
use hashbrown::HashTable;
use smallvec::SmallVec;

use crate::shard::{L1, ViewReading};

/// Which events count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrainingMode {
    /// Events that were visible at the time of the query, as in serving.
    AsKnown,
    /// All events before the evaluation time.
    AsHappened,
}

/// The events visible to a query. Used only in as-known mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VisibilityCutoff {
    /// Events applied by this time on the node's clock.
    At(Timestamp),
    /// Events below these offsets, the token of a reply.
    Token(OffsetVector),
}

/// A query, with entity and token interned.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrainingQuery {
    pub(super) entity: u32,
    pub(super) as_of: Timestamp,
    pub(super) cutoff: InternedCutoff,
}

/// A [`VisibilityCutoff`] with its token interned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InternedCutoff {
    Nothing,
    At(Timestamp),
    /// Index into [`TrainingQueries::tokens`].
    Token(u32),
}

/// The times of all [`InternedCutoff::At`].
#[derive(Debug)]
pub(super) struct VisibilityTimes {
    /// Ascending.
    pub(super) distinct: Arc<[Timestamp]>,
    /// Saves a binary search, with its cache misses, for each query. Valid only for queries that have such a time.
    pub(super) index_by_query: Vec<u32>,
}

/// One entity of one view.
#[derive(Clone, Debug)]
pub(super) struct QueriedEntity {
    pub(super) view: u16,
    pub(super) hash: KeyHash,
    /// Short keys are inline, which saves a cache miss for each event.
    pub(super) key: SmallVec<[u8; 16]>,
    /// The event times that the windows of its queries reach.
    reached: RangeInclusive<Timestamp>,
}

/// The queried entity of a row.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueryMatch {
    pub(super) entity: u32,
    /// Whether the row can affect one of its queries.
    pub(super) is_needed: bool,
}

/// An entry of the entity index. It stores the hash, so that only likely matches need a key comparison.
#[derive(Clone, Copy, Debug)]
struct EntitySlot {
    index_hash: u64,
    entity: u32,
}

/// Supplies the request values of each query and receives its result.
pub trait QueryHandler {
    /// The request values for the query's view; none by default.
    fn request_values(&self, _query: usize) -> TypedRequestColumns {
        TypedRequestColumns::default()
    }

    fn on_result(&mut self, query: usize, reading: ViewReading);
}

impl<F: FnMut(usize, ViewReading)> QueryHandler for F {
    fn on_result(&mut self, query: usize, reading: ViewReading) {
        self(query, reading);
    }
}

/// All queries of a training set. They are collected first, so that only events of their keys are retained.
#[derive(Debug)]
pub struct TrainingQueries {
    pub(super) plan: Arc<Plan>,
    pub(super) known: TrainingMode,
    pub(super) list: Vec<TrainingQuery>,
    pub(super) entities: Vec<QueriedEntity>,
    index: HashTable<EntitySlot>,
    /// By view, the maximum age of a row that can affect a read; `None` if unbounded.
    reaches: Vec<Option<Span>>,
    pub(super) tokens: Vec<OffsetVector>,
    /// Bytes of keys and tokens.
    heap_bytes: usize,
}

/// Approximate memory per offset of a token.
const OFFSET_BYTES: usize = 24;

impl TrainingQueries {
    #[must_use]
    pub fn new(plan: Arc<Plan>, known: TrainingMode) -> Self {
        let list = Vec::new();
        let entities = Vec::new();
        let index = HashTable::new();
        let tokens = Vec::new();
        let reach =
            |view: &ViewPlan| view.ladders.iter().try_fold(Span(0), |most, ladder| Some(most.max(ladder.reach()?)));
        let reaches = plan.views.iter().map(reach).collect();
        Self { plan, known, list, entities, index, reaches, tokens, heap_bytes: 0 }
    }

    /// Adds a query for `view`, an index into the plan, and the canonical `key`. Queries are numbered from 0 in
    /// insertion order.
    ///
    /// # Panics
    /// If the plan has no such view, or the number of entities exceeds 32 bits.
    pub fn push(&mut self, view: usize, key: &[u8], as_of: Timestamp, cutoff: &VisibilityCutoff) {
        assert!(view < self.plan.views.len(), "a question is about a view of the plan");
        let entity = self.entity(view as u16, key);
        let from = self.reaches[view].map_or(Timestamp::MIN, |reach| as_of - reach);
        let reached = &mut self.entities[entity as usize].reached;
        *reached = from.min(*reached.start())..=as_of.max(*reached.end());
        let cutoff = match (self.known, cutoff) {
            (TrainingMode::AsHappened, _) => InternedCutoff::Nothing,
            (TrainingMode::AsKnown, VisibilityCutoff::At(time)) => InternedCutoff::At(*time),
            (TrainingMode::AsKnown, VisibilityCutoff::Token(token)) => {
                // The views of one spine row share a token.
                if self.tokens.last() != Some(token) {
                    self.heap_bytes += size_of::<OffsetVector>() + token.0.len() * OFFSET_BYTES;
                    self.tokens.push(token.clone());
                }
                InternedCutoff::Token(self.tokens.len() as u32 - 1)
            }
        };
        self.list.push(TrainingQuery { entity, as_of, cutoff });
    }

    #[must_use]
    pub fn mode(&self) -> TrainingMode {
        self.known
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.list.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// The earliest event time of `source` that can affect any query; `None` if unbounded.
    #[must_use]
    pub fn earliest_needed(&self, source: SourceId) -> Option<Timestamp> {
        let of_source = self.entities.iter().filter(|it| self.plan.views[usize::from(it.view)].source == source);
        let from = of_source.map(|entity| *entity.reached.start()).fold(Timestamp::MAX, Ord::min);
        (from > Timestamp::MIN).then_some(from)
    }

    /// Approximate memory use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        // Each query also needs a sort index and possibly a visibility time with its index.
        let query = size_of::<TrainingQuery>() + 2 * size_of::<u32>() + size_of::<Timestamp>();
        let entity = size_of::<QueriedEntity>() + size_of::<EntitySlot>() + 2 * size_of::<u32>();
        self.list.len() * query + self.entities.len() * entity + self.heap_bytes
    }

    /// The number of queried entities, counted once per view.
    #[must_use]
    pub fn entities(&self) -> usize {
        self.entities.len()
    }

    fn entity(&mut self, view: u16, key: &[u8]) -> u32 {
        let hash = KeyHash::of(key);
        if let Some(known) = self.find(view, hash, key) {
            return known;
        }
        let entity = self.entities.len();
        assert!(entity < u32::MAX as usize, "entities are numbered in 32 bits");
        self.heap_bytes += key.len();
        self.entities.push(QueriedEntity { view, hash, key: key.into(), reached: Timestamp::MAX..=Timestamp::MIN });
        let slot = EntitySlot { index_hash: index_hash(view, hash), entity: entity as u32 };
        self.index.insert_unique(slot.index_hash, slot, |other| other.index_hash);
        slot.entity
    }

    /// The index of a queried entity.
    fn find(&self, view: u16, hash: KeyHash, key: &[u8]) -> Option<u32> {
        let index_hash = index_hash(view, hash);
        let is_it = |slot: &EntitySlot| slot.index_hash == index_hash && self.is(slot.entity, view, hash, key);
        self.index.find(index_hash, is_it).map(|slot| slot.entity)
    }

    #[inline]
    fn is(&self, entity: u32, view: u16, hash: KeyHash, key: &[u8]) -> bool {
        let entity = &self.entities[entity as usize];
        entity.hash == hash && entity.view == view && *entity.key == *key
    }

    /// As known, every row is needed: later ones decide which are tiled, and an older one may be the newest event.
    #[inline]
    fn needs(&self, entity: u32, ts: Timestamp) -> bool {
        self.known == TrainingMode::AsKnown || self.entities[entity as usize].reached.contains(&ts)
    }

    /// Finds each row's entity, if it is queried. Looks up all hashes before comparing keys, so that cache misses
    /// overlap.
    pub(super) fn find_all(&self, rows: &RowBatch, found: &mut Vec<Option<QueryMatch>>) {
        found.clear();
        found.extend(rows.heads().iter().map(|head| {
            let index_hash = index_hash(head.view, head.hash);
            let entity = self.index.find(index_hash, |slot| slot.index_hash == index_hash)?.entity;
            prefetch_read_data::<_, L1>(&self.entities[entity as usize]);
            Some(QueryMatch { entity, is_needed: false })
        }));
        for (row, found) in rows.iter().zip(found) {
            let RowHead { view, hash, ts, .. } = *row.head;
            let Some(QueryMatch { entity, .. }) = *found else { continue };
            let entity =
                if self.is(entity, view, hash, row.key) { Some(entity) } else { self.find(view, hash, row.key) };
            *found = entity.map(|entity| QueryMatch { entity, is_needed: self.needs(entity, ts) });
        }
    }

    /// The distinct token offsets for a partition, ascending.
    pub(super) fn offsets(&self, partition: PartitionId) -> Vec<Offset> {
        let mut offsets: Vec<Offset> = self.tokens.iter().map(|token| token.get(partition)).collect();
        offsets.sort_unstable();
        offsets.dedup();
        offsets
    }

    pub(super) fn visibility_times(&self) -> VisibilityTimes {
        let has_import = self.plan.sources.iter().any(|source| source.past.import.is_some());
        let at = |(query, number): (&TrainingQuery, u32)| match query.cutoff {
            InternedCutoff::At(time) => Some((time, number)),
            // No token has the offsets of an import, whose events are visible from their own time on.
            InternedCutoff::Token(_) if has_import => Some((query.as_of, number)),
            InternedCutoff::Nothing | InternedCutoff::Token(_) => None,
        };
        let mut sorted: Vec<(Timestamp, u32)> = self.list.iter().zip(0..).filter_map(at).collect();
        sorted.sort_unstable_by_key(|(time, _)| *time);
        let mut index_by_query = vec![0; if sorted.is_empty() { 0 } else { self.list.len() }];
        let mut distinct = Vec::new();
        for equal in sorted.chunk_by(|one, other| one.0 == other.0) {
            equal.iter().for_each(|(_, query)| index_by_query[*query as usize] = distinct.len() as u32);
            distinct.push(equal[0].0);
        }
        VisibilityTimes { distinct: distinct.into(), index_by_query }
    }

    /// The largest token offset of each partition for which it is above 0.
    pub(super) fn partitions(&self) -> BTreeMap<PartitionId, Offset> {
        let mut partitions = BTreeMap::new();
        for (partition, offset) in self.tokens.iter().flat_map(|token| &token.0).filter(|(_, offset)| **offset > 0) {
            let largest: &mut Offset = partitions.entry(*partition).or_default();
            *largest = (*largest).max(*offset);
        }
        partitions
    }
}

/// Mixes in the view, because a key has the same hash in all views.
#[inline]
fn index_hash(view: u16, hash: KeyHash) -> u64 {
    hash.0 ^ u64::from(view).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}
