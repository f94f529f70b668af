//! Lists the queries of a spine for one reading of the events.

use std::sync::Arc;

use anyhow::bail;
use featuregrid_actors::training::{TrainingMode, TrainingQueries};
use featuregrid_protocol::key::{self, KeyHash};
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::{Plan, ViewPlan};

use super::joins::{KeyedJoin, SpineJoins};
use super::results::TrainingResults;
use super::spine::Spine;

/// The reads whose keys are known before the events are read.
pub(super) struct QueryRound<'a> {
    pub(super) spine: &'a Spine,
    pub(super) joins: &'a SpineJoins<'a>,
    /// The views whose join keys are these columns of the spine.
    pub(super) direct: Vec<(usize, Vec<usize>)>,
    pub(super) keyed: Vec<KeyedJoin>,
}

impl QueryRound<'_> {
    pub(super) fn reads(&self) -> impl Iterator<Item = usize> {
        self.direct.iter().map(|(view, _)| *view).chain(self.keyed.iter().map(|join| join.read))
    }

    /// Builds a query for each row and each read for which it has a key, if the key hash is in the part. Also returns
    /// the row and read index of each query.
    pub(super) fn queries(
        &self,
        plan: &Arc<Plan>,
        known: TrainingMode,
        results: &TrainingResults,
        is_of_part: impl Fn(u64) -> bool,
    ) -> anyhow::Result<(TrainingQueries, Vec<(u32, u16)>)> {
        let mut queries = TrainingQueries::new(Arc::clone(plan), known);
        let mut places = Vec::new();
        let mut bytes = Vec::new();
        for (number, row) in self.spine.rows.iter().enumerate() {
            let mut add = |read: usize, view: usize, key: &[u8]| {
                if let Some((as_of, cutoff)) = row.query(read).filter(|_| is_of_part(KeyHash::of(key).0)) {
                    self.spine.request_values(plan, read, number)?;
                    queries.push(view, key, as_of, cutoff);
                    places.push((number as u32, read as u16));
                }
                anyhow::Ok(())
            };

            for (view, columns) in self.direct.iter().filter(|(view, _)| row.query(*view).is_some()) {
                if self.write_key(plan, &plan.views[*view], columns, number, &mut bytes)? {
                    add(*view, *view, &bytes)?;
                }
            }

            for join in &self.keyed {
                if let Some(key) = self.joins.key(*join, number, results)? {
                    add(join.read, join.view, &key)?;
                }
            }
        }
        Ok((queries, places))
    }

    /// Replaces `bytes` by the canonical key of a row. Returns false if a part is null.
    fn write_key(
        &self,
        plan: &Plan,
        view: &ViewPlan,
        columns: &[usize],
        row: usize,
        bytes: &mut Vec<u8>,
    ) -> anyhow::Result<bool> {
        bytes.clear();
        for (at, column) in columns.iter().enumerate() {
            let Some(part) = self.spine.key(plan, view, at, *column, row)? else { return Ok(false) };
            if part.len() > KEY_PART_BYTES_MAX {
                let name = &self.spine.columns[*column].name;
                bail!(
                    "{}, column `{name}`: the key has more than {KEY_PART_BYTES_MAX} bytes, the limit",
                    self.spine.location(row)
                );
            }
            key::encode([part.as_str()], bytes);
        }
        Ok(true)
    }
}
