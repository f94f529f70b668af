//! Orders the queries of a training set, so that one replay of an entity's rows can answer many of them. A *query* asks
//! for the features of one entity at one point in the past.
//!
//! A *chain* is a list of queries of one entity in which each sees all rows that the one before it sees. It needs one
//! replay, with a *step* for each query. A row belongs to the first step that sees it. Most entities have one chain;
//! tokens from different replicas may need several.
//!
//! A *token* lists, per partition, the offsets that a served reply included. An *import* supplies past events from
//! files. If a token has no offset for the import, the query's evaluation time determines which imported rows it sees.
//!
//! For example, with two partitions, the tokens (3, 5) and (4, 7) form a chain. The token (6, 6) sees more than (4, 7)
//! of one partition and less of the other, so it begins a second chain.
//!
//! `enabled(Mutation::..)` guards a deliberate bug that only the simulator turns on. In production it is false.

use std::ops::Range;

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::row::Row;
use featuregrid_protocol::time::{Span, Timestamp};
use hashbrown::HashTable;

use super::clocks::PartitionCutoff;
use super::event_rows::EventPlace;
use super::filter::KeyFilter;
use super::queries::{InternedCutoff, TrainingMode, TrainingQueries, TrainingQuery};
use super::rows::RowOrigin;
use crate::window::LookupTime;

/// Selects one of `count` equal shares of each chain, for one thread. The rows of earlier shares are applied without
/// evaluating their queries.
#[derive(Clone, Copy, Debug)]
pub(super) struct QuerySlice {
    pub(super) number: usize,
    pub(super) count: usize,
}

/// The rows that a query sees. All queries of a chain have the same variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum VisibleRows {
    /// The rows with an earlier event time.
    HappenedBefore(Timestamp),
    /// The additions and retractions that a lookup sees in a source with `row_key`.
    Changes(LookupTime),
    /// The rows that the cluster had made visible by this time.
    AppliedBy(Timestamp),
    /// The index of a token, and the evaluation time, by which the rows of an import are visible.
    Token(u32, Timestamp),
    /// The rows up to an event, by its index in `TrainingQueries::events`, in order of time.
    HappenedUpTo(u32),
    /// The same, in order of arrival.
    AppliedUpTo(u32),
}

impl VisibleRows {
    pub(super) fn is_as_happened(self) -> bool {
        matches!(self, Self::HappenedBefore(_) | Self::Changes(_) | Self::HappenedUpTo(_))
    }
}

/// What a query sees, and its index in `TrainingQueries::list`.
type QueryVisibility = (VisibleRows, u32);

#[derive(Clone, Copy, Debug)]
pub(super) struct ReplayStep {
    /// An index into `TrainingQueries::list`.
    pub(super) query: u32,
    /// The next three repeat the query's fields. Steps are used in order, whereas each query would cost a cache miss.
    pub(super) entity: u32,
    pub(super) as_of: Timestamp,
    pub(super) clock: Timestamp,
    pub(super) visible: VisibleRows,
    pub(super) begins_chain: bool,
}

#[derive(Clone, Debug)]
struct ScheduledEntity {
    hash: u64,
    entity: u32,
    /// Indexes into [`ReplaySchedule::chains`].
    chains: Range<u32>,
}

pub(super) struct ReplaySchedule<'a> {
    queries: &'a TrainingQueries,
    entities: HashTable<ScheduledEntity>,
    /// Indexes into `steps`.
    chains: Vec<Range<u32>>,
    pub(super) steps: Vec<ReplayStep>,
}

impl<'a> ReplaySchedule<'a> {
    /// `entities` has each entity with its queries.
    pub(super) fn new<'q>(
        queries: &'a TrainingQueries,
        entities: impl ExactSizeIterator<Item = (u32, &'q [u32])>,
        slice: QuerySlice,
    ) -> Self {
        let mut schedule =
            Self { queries, entities: HashTable::with_capacity(entities.len()), chains: Vec::new(), steps: Vec::new() };
        let mut sorted = Vec::new();
        for (entity, entity_queries) in entities {
            let first = schedule.chains.len() as u32;
            sorted.clear();
            sorted.extend(entity_queries.iter().map(|query| (schedule.visible_rows(*query), *query)));
            sorted.sort_unstable();
            schedule.add_chains(&mut sorted, slice);

            let queried = &queries.entities[entity as usize];
            let hash = KeyFilter::hash(queried.view, queried.hash);
            let chains = first..schedule.chains.len() as u32;
            schedule.entities.insert_unique(hash, ScheduledEntity { hash, entity, chains }, |other| other.hash);
        }
        schedule
    }

    /// Adds the chains for the sorted queries of one entity. Times are totally ordered, so each variant of
    /// `VisibleRows` with only a time forms one chain. Tokens and lookups are partially ordered, and may need several.
    fn add_chains(&mut self, sorted: &mut [QueryVisibility], slice: QuerySlice) {
        for same_variant in
            sorted.chunk_by_mut(|one, other| std::mem::discriminant(&one.0) == std::mem::discriminant(&other.0))
        {
            let chains = match same_variant[0].0 {
                VisibleRows::Token(..) => self.token_chains(same_variant),
                VisibleRows::Changes(_) => first_fit_chains(same_variant, is_later_lookup),
                VisibleRows::HappenedUpTo(_) | VisibleRows::AppliedUpTo(_) => {
                    same_variant.sort_by_cached_key(|(visible, _)| self.last_event(*visible));
                    self.add_chain(same_variant, slice);
                    continue;
                }
                VisibleRows::HappenedBefore(_) | VisibleRows::AppliedBy(_) => {
                    self.add_chain(same_variant, slice);
                    continue;
                }
            };
            for chain in chains {
                self.add_chain(&chain, slice);
            }
        }
    }

    fn last_event(&self, visible: VisibleRows) -> Option<EventPlace> {
        let (VisibleRows::HappenedUpTo(event) | VisibleRows::AppliedUpTo(event)) = visible else { return None };
        Some(self.queries.events[event as usize])
    }

    fn visible_rows(&self, number: u32) -> VisibleRows {
        let query = &self.queries.list[number as usize];
        if let InternedCutoff::ChangedBy(cutoff) = query.cutoff {
            return VisibleRows::Changes(LookupTime { at: query.as_of, cutoff });
        }
        let is_table = self.queries.view_of(query).table.is_some();
        let source = self.queries.source_of(query);

        // A source with `row_key` carries the changes of a database table, and a cluster records where its initial load
        // ended. Without that record, the changes come from files. Files do not tell when a change became visible, so
        // only its time can decide.
        if source.has_row_key() && source.past.first_load_end.is_none() {
            return VisibleRows::HappenedBefore(query.as_of);
        }

        // A cutoff says how much of the source the cluster had applied. For a table, a cutoff that does not include the
        // initial load is ignored.
        let cutoff_applies = || !is_table || self.queries.sees_first_load(query);
        match query.cutoff {
            InternedCutoff::At(time) if cutoff_applies() => VisibleRows::AppliedBy(time),
            InternedCutoff::Token(token) if cutoff_applies() => VisibleRows::Token(token, query.as_of),
            InternedCutoff::Event(event) => match self.queries.scope().known {
                TrainingMode::AsKnown => VisibleRows::AppliedUpTo(event),
                TrainingMode::AsHappened => VisibleRows::HappenedUpTo(event),
            },
            // No cutoff applies. A table's row is already in force at its own time, hence the extra tick.
            _ if is_table => VisibleRows::HappenedBefore(query.as_of + Span::TICK),
            _ => VisibleRows::HappenedBefore(query.as_of),
        }
    }

    fn token_chains(&self, queries: &mut [QueryVisibility]) -> Vec<Vec<QueryVisibility>> {
        let view = self.queries.view_of(&self.queries.list[queries[0].1 as usize]);
        let has_import = self.queries.plan.source_of(view).past.import.is_some();
        let import = PartitionId::import(view.source);
        // A query's token, and the time that limits its imported rows if the token does not.
        let limits_of = |(visible, _): &QueryVisibility| match *visible {
            VisibleRows::Token(token, as_of) => {
                let token = &self.queries.tokens[token as usize];
                let is_import_limited_by_time = has_import && !token.0.contains_key(&import);
                (token, is_import_limited_by_time.then_some(as_of))
            }
            _ => unreachable!("all are tokens"),
        };

        // If one token covers another, its sum of offsets is at least as large, so it is not sorted before the other.
        queries.sort_by_cached_key(|query| {
            let (token, as_of) = limits_of(query);
            (token.0.values().map(|next| u128::from(*next)).sum::<u128>(), as_of)
        });

        first_fit_chains(queries, |previous, next| {
            let (previous_token, previous_as_of) = limits_of(previous);
            let (token, as_of) = limits_of(next);
            // A limit on the imported rows by time cannot be compared with one by offset.
            let is_comparable = previous_as_of.is_some() == as_of.is_some();
            is_comparable && previous_as_of <= as_of && token.covers(previous_token)
        })
    }

    fn add_chain(&mut self, chain: &[QueryVisibility], QuerySlice { number, count }: QuerySlice) {
        let share = &chain[chain.len() * number / count..chain.len() * (number + 1) / count];
        let first = self.steps.len() as u32;
        self.steps.extend(share.iter().enumerate().map(|(at, &(visible, query))| {
            let TrainingQuery { entity, as_of, clock, .. } = self.queries.list[query as usize];
            ReplayStep { query, entity, as_of, clock, visible, begins_chain: at == 0 }
        }));
        self.chains.push(first..self.steps.len() as u32);
    }

    /// The step of a row in each chain that sees it; `None` if its entity is not queried.
    #[inline]
    pub(super) fn steps_of<'s>(
        &'s self,
        origin: RowOrigin,
        row: &Row<'_>,
    ) -> Option<impl Iterator<Item = u32> + use<'s>> {
        let chains = self.find(row.head.view, row.head.hash, row.key)?.chains.clone();
        let plan = &self.queries.plan;
        let is_change = plan.sources.has_row_key(origin.partition.source()) && !enabled(Mutation::U9ByEventTime);
        // A change of a row counts from the later of its event time and the time of the change, `applied_at`. The test
        // below is `ts < time`, so a tick (one microsecond) is subtracted to make the change visible at exactly
        // `applied_at`.
        let ts = if is_change { row.head.ts.max(origin.applied_at - Span::TICK) } else { row.head.ts };
        let event_time = row.head.ts;
        let offset = row.head.place.offset();
        let place = EventPlace { arrival: origin.applied_at, time: event_time, partition: origin.partition, offset };

        let sees = move |step: &ReplayStep| {
            let cutoff = match step.visible {
                VisibleRows::HappenedBefore(time) => return ts < time,
                VisibleRows::Changes(time) => return time.sees(event_time, origin.applied_at),
                VisibleRows::HappenedUpTo(last) => {
                    return EventPlace { arrival: Timestamp::MIN, ..place } <= self.queries.events[last as usize];
                }
                VisibleRows::AppliedUpTo(last) => return place <= self.queries.events[last as usize],
                VisibleRows::AppliedBy(time) => PartitionCutoff::AppliedBy(time),
                VisibleRows::Token(token, as_of) => {
                    // Serving ignores the arrivals of imported rows, and a token reproduces what was served.
                    let token = &self.queries.tokens[token as usize];
                    let cutoff = super::queries::token_cutoff(token, as_of, origin.partition);
                    return cutoff.sees(offset, origin.applied_at.min(event_time));
                }
            };
            cutoff.sees(offset, origin.applied_at)
        };

        Some(self.chains[chains.start as usize..chains.end as usize].iter().filter_map(move |chain| {
            let steps = &self.steps[chain.start as usize..chain.end as usize];
            // After the first step that sees the row, all steps of the chain do, so a binary search finds that step.
            let at = steps.partition_point(|step| !sees(step));
            (at < steps.len()).then_some(chain.start + at as u32)
        }))
    }

    #[inline]
    fn find(&self, view: u16, key_hash: KeyHash, key: &[u8]) -> Option<&ScheduledEntity> {
        let hash = KeyFilter::hash(view, key_hash);
        self.entities
            .find(hash, |other| other.hash == hash && self.queries.entities[other.entity as usize].is(view, key))
    }
}

/// Puts each query into the first chain whose last query it can follow.
fn first_fit_chains(
    queries: &[QueryVisibility],
    can_follow: impl Fn(&QueryVisibility, &QueryVisibility) -> bool,
) -> Vec<Vec<QueryVisibility>> {
    let mut chains: Vec<Vec<QueryVisibility>> = Vec::new();
    for query in queries {
        match chains.iter_mut().find(|chain| chain.last().is_some_and(|previous| can_follow(previous, query))) {
            Some(chain) => chain.push(*query),
            None => chains.push(vec![*query]),
        }
    }
    chains
}

fn is_later_lookup(previous: &QueryVisibility, next: &QueryVisibility) -> bool {
    match (previous.0, next.0) {
        (VisibleRows::Changes(previous), VisibleRows::Changes(next)) => next.includes(previous),
        _ => unreachable!("all are lookups"),
    }
}
