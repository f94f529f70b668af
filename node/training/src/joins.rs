//! Computes joined views in a training set.
//!
//! A joined view has no state: it combines the results of other views, its joins. A join reads its view with the
//! spine's join keys, or with a `key` expression. Results are addressed by read index, which numbers all views, joined
//! views and joins with a `key`.

use std::borrow::Cow;

use featuregrid_actors::expression::EvaluationTally;
use featuregrid_actors::joins::{JoinedEvaluator, JoinedRow};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::value::EdgePrecision;

use crate::results::TrainingResults;
use crate::spine::Spine;

/// The joined views of a training set.
pub(crate) struct SpineJoins<'a> {
    plan: &'a Plan,
    spine: &'a Spine,
    /// The read index and the evaluator of each joined view.
    views: Vec<(usize, JoinedEvaluator<'a>)>,
}

/// A join that has a `key`.
#[derive(Clone, Copy)]
pub(crate) struct KeyedJoin {
    /// Index into [`SpineJoins::views`].
    joined: usize,
    /// Index into the joins of that joined view.
    join: usize,
    /// The read index of the join.
    pub(crate) read: usize,
    /// The index of the view that the join reads.
    pub(crate) view: usize,
}

impl<'a> SpineJoins<'a> {
    pub(crate) fn new(plan: &'a Plan, spine: &'a Spine) -> Self {
        let views = spine.joined_views(plan).into_iter().map(|(read, view)| (read, JoinedEvaluator::new(plan, view)));
        Self { plan, spine, views: views.collect() }
    }

    /// The joins with a `key`. If `waits`, returns those whose key depends on the features of other joins, which need a
    /// second pass over the events. Otherwise returns the rest.
    pub(crate) fn keyed(&self, waits: bool) -> Vec<KeyedJoin> {
        let mut found = Vec::new();
        for (joined, view) in self.views.iter().map(|(_, evaluator)| evaluator.view).enumerate() {
            let joins = view.keyed_joins().filter(|(_, join)| view.waits_for_joins(join) == waits);
            found.extend(joins.map(|(at, join)| KeyedJoin { joined, join: at, read: join.read, view: join.view }));
        }
        found
    }

    /// Evaluates the key of a join for a row. Returns `None` if the key is null or the row does not read the joined
    /// view.
    pub(crate) fn key(
        &self,
        keyed: KeyedJoin,
        row: usize,
        results: &TrainingResults,
    ) -> anyhow::Result<Option<Vec<u8>>> {
        let (read, evaluator) = &self.views[keyed.joined];
        Ok(self.with_row(*read, row, results, |row| evaluator.key(keyed.join, row))?.flatten())
    }

    /// Computes all results. A row has none if it lacks a join key, or if its `tokens` lack the view or a join.
    pub(crate) fn evaluate(&self, results: &mut TrainingResults) -> anyhow::Result<()> {
        for (read, evaluator) in &self.views {
            for (number, row) in self.spine.rows.iter().enumerate() {
                let has_all_joins = evaluator.view.joins.iter().all(|join| match join.key {
                    Some(_) => row.query(join.read).is_some(),
                    None => {
                        results.of_view(join.read).first().is_none_or(|column| column.mark(number).status().is_some())
                    }
                });
                if has_all_joins
                    && let Some(readings) = self.with_row(*read, number, results, |row| evaluator.results(row))?
                {
                    results.put(number, *read, &readings, EdgePrecision::Exact);
                }
            }
            results.arrange([*read]);
        }

        results.retain_outputs();
        Ok(())
    }

    /// Calls `compute` with a row's inputs for the joined view `read`. Returns `None` if the row does not read it.
    fn with_row<T>(
        &self,
        read: usize,
        row: usize,
        results: &TrainingResults,
        compute: impl FnOnce(JoinedRow<'_, '_>) -> T,
    ) -> anyhow::Result<Option<T>> {
        let Some((as_of, _)) = self.spine.rows[row].query(read) else { return Ok(None) };
        let sent = self.spine.request_values(self.plan, read, row)?;
        let reading = |read, result| Some(results.reading(row, read, result)?.map(Cow::Owned));
        Ok(Some(compute(JoinedRow { as_of, sent: sent.row(0), reading: &reading, tally: &EvaluationTally::default() })))
    }
}
