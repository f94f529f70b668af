//! Lists the queries of a spine for one reading of the events.

use anyhow::bail;
use featuregrid_actors::training::VisibilityCutoff;
use featuregrid_protocol::key;
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::Timestamp;

use crate::joins::{KeyedJoin, SpineJoins};
use crate::results::TrainingResults;
use crate::spine::Spine;

/// One read of one row.
pub(crate) struct SpineQuery<'a> {
    pub(crate) row: usize,
    pub(crate) read: usize,
    pub(crate) view: usize,
    pub(crate) key: &'a [u8],
    pub(crate) as_of: Timestamp,
    pub(crate) cutoff: &'a VisibilityCutoff,
    pub(crate) sent: TypedRequestColumns,
}

/// The reads whose keys are known before the events are read.
pub(crate) struct QueryRound<'a> {
    pub(crate) spine: &'a Spine,
    joins: &'a SpineJoins<'a>,
    /// The views whose join keys are these columns of the spine.
    direct: Vec<(usize, Vec<usize>)>,
    keyed: Vec<KeyedJoin>,
}

impl<'a> QueryRound<'a> {
    /// There is a second one if the key of a join is a feature.
    pub(crate) fn all(plan: &Plan, spine: &'a Spine, joins: &'a SpineJoins<'a>) -> anyhow::Result<Vec<Self>> {
        let first = Self { spine, joins, direct: spine.views(plan)?, keyed: joins.keyed(false) };
        let second = Self { spine, joins, direct: Vec::new(), keyed: joins.keyed(true) };
        Ok(if second.keyed.is_empty() { vec![first] } else { vec![first, second] })
    }

    pub(crate) fn reads(&self) -> impl Iterator<Item = usize> {
        self.direct.iter().map(|(view, _)| *view).chain(self.keyed.iter().map(|join| join.read))
    }

    /// Visits a query for each row and each read for which it has a key. `results` are those of the rounds before.
    pub(crate) fn for_each(
        &self,
        plan: &Plan,
        results: &TrainingResults,
        mut visit: impl FnMut(SpineQuery<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut bytes = Vec::new();
        for (number, row) in self.spine.rows.iter().enumerate() {
            let mut add = |read: usize, view: usize, key: &[u8]| {
                let Some((as_of, cutoff)) = row.query(read) else { return Ok(()) };
                let sent = self.spine.request_values(plan, read, number)?;
                visit(SpineQuery { row: number, read, view, key, as_of, cutoff, sent })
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
        if view.keys.is_empty() {
            bytes.extend_from_slice(key::KEYLESS);
        }
        for (at, column) in columns.iter().enumerate() {
            let encode = |part: &str| (part.len() <= KEY_PART_BYTES_MAX).then(|| key::encode([part], bytes));
            let Some(encoded) = self.spine.with_key(plan, view, at, *column, row, encode)? else {
                return Ok(false);
            };
            if encoded.is_none() {
                let name = &self.spine.columns[*column].name;
                bail!(
                    "{}, column `{name}`: the key has more than {KEY_PART_BYTES_MAX} bytes, the limit",
                    self.spine.location(row)
                );
            }
        }
        Ok(true)
    }
}
