//! Turns the rows of a spine (the requested keys and times) into queries: one for each row and each view or join that
//! the row reads.
//!
//! Queries are evaluated in rounds, each of which reads the events. A second round is only needed for joins whose keys
//! depend on results of the first.
//!
//! A *read* is a view, or a join that reads a view with a computed `key`. Reads are numbered by their *read index*.

use anyhow::bail;
use featuregrid_actors::training::VisibilityCutoff;
use featuregrid_protocol::key;
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::time::Timestamp;

use crate::joins::{KeyedJoin, SpineJoins};
use crate::results::TrainingResults;
use crate::spine::Spine;

/// One read of one row.
pub(crate) struct SpineQuery<'a> {
    pub(crate) row: usize,
    /// The read index under which the results are stored. Equal to `view`, except for a join with a `key`.
    pub(crate) read: usize,
    pub(crate) view: usize,
    pub(crate) key: &'a [u8],
    pub(crate) as_of: Timestamp,
    /// Which events the row may see.
    pub(crate) cutoff: &'a VisibilityCutoff,
}

/// The reads of one round, whose keys are all known before the round reads the events.
pub(crate) struct QueryRound<'a> {
    pub(crate) spine: &'a Spine,
    joins: &'a SpineJoins<'a>,
    /// The views that are read with keys from the spine, each with the indexes of its key columns.
    direct: Vec<(usize, Vec<usize>)>,
    /// The joins whose keys are computed by an expression.
    keyed: Vec<KeyedJoin>,
}

impl<'a> QueryRound<'a> {
    /// All rounds of a spine: one, or two if the key of a join is a feature.
    pub(crate) fn all(plan: &Plan, spine: &'a Spine, joins: &'a SpineJoins<'a>) -> anyhow::Result<Vec<Self>> {
        // The argument of `keyed` tells whether the keys must wait for the results of the first round.
        let first = Self { spine, joins, direct: spine.views(plan)?, keyed: joins.keyed(false) };
        let second = Self { spine, joins, direct: Vec::new(), keyed: joins.keyed(true) };
        Ok(if second.keyed.is_empty() { vec![first] } else { vec![first, second] })
    }

    pub(crate) fn reads(&self) -> impl Iterator<Item = usize> {
        self.direct.iter().map(|(view, _)| *view).chain(self.keyed.iter().map(|join| join.read))
    }

    /// The number of queries if every row has every read.
    pub(crate) fn queries_max(&self) -> usize {
        self.spine.rows.len() * self.reads().count()
    }

    /// Visits a query for each row and each read for which the row has a key. `results` come from the earlier rounds.
    pub(crate) fn for_each(
        &self,
        plan: &Plan,
        results: &TrainingResults,
        mut visit: impl FnMut(SpineQuery<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut bytes = Vec::new();
        for (number, row) in self.spine.rows.iter().enumerate() {
            let mut add = |read: usize, view: usize, key: &[u8]| {
                // A row that records a served read requests only the views of that read.
                let Some((as_of, cutoff)) = row.query(read) else { return Ok(()) };
                let related = self.spine.cutoff_in_related_source(number, plan.views[view].source);
                let cutoff = related.as_ref().unwrap_or(cutoff);
                visit(SpineQuery { row: number, read, view, key, as_of, cutoff })
            };

            for (view, columns) in self.direct.iter().filter(|(view, _)| row.query(*view).is_some()) {
                let has_key = self.write_key(plan, &plan.views[*view], columns, number, &mut bytes)?;
                if has_key {
                    add(*view, *view, &bytes)?;
                }
            }

            for join in &self.keyed {
                if let Some(key) = self.joins.key(*join, number, results)? {
                    add(join.read, join.view, &key)?;
                }
            }
        }
        Ok(())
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
        // A view without join keys has a single entity, whose key has no parts.
        if view.keys.is_empty() {
            key::encode([], bytes);
        }

        for (at, column) in columns.iter().enumerate() {
            let append_if_fits = |part: &str| {
                let fits = part.len() <= KEY_PART_BYTES_MAX;
                if fits {
                    key::encode([part], bytes);
                }
                fits
            };
            // `with_key` passes the normalized part to the closure and returns its result, or `None` if the part is
            // null.
            let Some(fits) = self.spine.with_key(plan, view, at, *column, row, append_if_fits)? else {
                return Ok(false);
            };
            if !fits {
                let name = &self.spine.columns[*column].name;
                bail!(
                    "{}, column `{name}`: the key exceeds the limit of {KEY_PART_BYTES_MAX} bytes",
                    self.spine.location(row)
                );
            }
        }
        Ok(true)
    }
}
