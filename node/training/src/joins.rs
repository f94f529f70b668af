//! Computes joined views in a training set.
//!
//! A joined view has no state: it combines the results of other views, its joins. A join reads its view with the join
//! keys of the spine (the requested keys and times), or with a `key` expression.
//!
//! Each set of results is stored under a number, its *read index* (`read`). For example:
//!
//! ```text
//! read   results
//! 0, 1   the views 0 and 1, for the spine's keys; joins without a `key` use these too
//! 2      a joined view
//! 3      view 1 again, for the other entity that the `key` of a join names
//! ```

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
        for (joined, (_, evaluator)) in self.views.iter().enumerate() {
            for (at, join) in evaluator.view.keyed_joins() {
                if evaluator.view.waits_for_joins(join) == waits {
                    found.push(KeyedJoin { joined, join: at, read: join.read, view: join.view });
                }
            }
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
        Ok(self.with_row(*read, row, results, |inputs| evaluator.key(keyed.join, inputs))?.flatten())
    }

    /// Computes all joined views. A row gets no results if it lacks a join key, or if it records a served read (in the
    /// column `tokens`) that did not include the joined view or one of its joins.
    pub(crate) fn evaluate(&self, results: &mut TrainingResults) -> anyhow::Result<()> {
        for (read, evaluator) in &self.views {
            for (row_index, row) in self.spine.rows.iter().enumerate() {
                let has_all_joins = evaluator.view.joins.iter().all(|join| match join.key {
                    // The key may be null, so it suffices that the row requests the join.
                    Some(_) => row.query(join.read).is_some(),
                    None => has_results(results, join.read, row_index),
                });
                if has_all_joins
                    && let Some(readings) =
                        self.with_row(*read, row_index, results, |inputs| evaluator.results(inputs))?
                {
                    results.put(row_index, *read, &readings, EdgePrecision::Exact);
                }
            }
            // Put the new results into spine order.
            results.arrange([*read]);
        }

        // Drop the columns that were needed only as inputs of the joins.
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
        let reading = |join_read, result| Some(results.reading(row, join_read, result)?.map(Cow::Owned));
        Ok(Some(compute(JoinedRow { as_of, sent: sent.row(0), reading: &reading, tally: &EvaluationTally::default() })))
    }
}

/// Whether the results with the read index `read` were computed for `row`.
fn has_results(results: &TrainingResults, read: usize, row: usize) -> bool {
    let Some(column) = results.of_view(read).first() else { return true };
    // A column has a status only in the rows that have read its view.
    column.mark(row).status().is_some()
}
