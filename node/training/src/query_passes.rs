//! Divides the queries of a round among as many passes over the events as their memory requires.
//!
//! Queries are divided by the hash of their key, so that each entity is replayed in only one pass. The memory of a
//! query depends on its key, token and request values. So a pass first tries all keys, and halves them if they do not
//! fit.

use std::sync::Arc;

use featuregrid_actors::training::{TrainingMode, TrainingQueries};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::Plan;

use crate::queries::QueryRound;
use crate::query_places::QueryPlaces;
use crate::results::TrainingResults;

/// The limit on the passes. Further ones would save little memory, and cannot divide the queries of a single key.
const PASSES_MAX: u64 = 16;
/// Queries of this size are never worth another pass.
const QUERY_BYTES_MIN: usize = 256 << 10;

/// The queries of one pass.
pub(crate) struct PassQueries<'a> {
    pub(crate) queries: TrainingQueries,
    /// Where the answer to each query belongs.
    pub(crate) places: QueryPlaces<'a>,
}

/// The keys whose hashes leave the remainder `number` when divided by `count`.
#[derive(Clone, Copy)]
struct KeyShare {
    number: u64,
    count: u64,
}

impl KeyShare {
    fn contains(self, key: &[u8]) -> bool {
        self.count == 1 || KeyHash::of(key).0 % self.count == self.number
    }

    fn halves(self) -> [Self; 2] {
        [self.number, self.number + self.count].map(|number| Self { number, count: 2 * self.count })
    }
}

pub(crate) struct QueryPasses<'a> {
    plan: &'a Arc<Plan>,
    round: &'a QueryRound<'a>,
    /// Whether the spine row with this number is computed with `plan`.
    has_row: &'a dyn Fn(usize) -> bool,
    known: TrainingMode,
    bytes_max: usize,
    remaining: Vec<KeyShare>,
}

impl<'a> QueryPasses<'a> {
    pub(crate) fn new(
        plan: &'a Arc<Plan>,
        round: &'a QueryRound<'a>,
        has_row: &'a dyn Fn(usize) -> bool,
        known: TrainingMode,
        bytes_max: usize,
    ) -> Self {
        let remaining = vec![KeyShare { number: 0, count: 1 }];
        Self { plan, round, has_row, known, bytes_max: bytes_max.max(QUERY_BYTES_MIN), remaining }
    }

    /// The queries of the next pass, or `None` after the last. `results` come from the earlier rounds.
    pub(crate) fn next(&mut self, results: &TrainingResults) -> anyhow::Result<Option<PassQueries<'a>>> {
        while let Some(share) = self.remaining.pop() {
            match self.collect(share, results)? {
                Some(queries) => return Ok(Some(queries)),
                None => self.remaining.extend(share.halves()),
            }
        }
        Ok(None)
    }

    /// The queries for these keys, or `None` if they must be divided.
    fn collect(&self, share: KeyShare, results: &TrainingResults) -> anyhow::Result<Option<PassQueries<'a>>> {
        let bytes_max = if share.count < PASSES_MAX { self.bytes_max } else { usize::MAX };
        let mut queries = TrainingQueries::new(Arc::clone(self.plan), self.known);
        let mut places = QueryPlaces::new(self.plan, self.round);
        // Unused capacity takes no memory, whereas a list that grows is copied.
        let mut appender = queries.appender(self.round.queries_max());

        let mut fits = true;
        self.round.for_each(self.plan, results, |query| {
            if fits && (self.has_row)(query.row) && share.contains(query.key) {
                appender.push(query.view, query.key, query.as_of, query.cutoff);
                places.push(query.row, query.read)?;
                fits = appender.bytes() + places.bytes() <= bytes_max;
            }
            Ok(())
        })?;
        drop(appender);
        Ok(fits.then_some(PassQueries { queries, places }))
    }
}
