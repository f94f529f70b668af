//! Joined views (protocol J). [`JoinedRead`] decides which views a request reads, and [`JoinedEvaluator`] computes keys
//! and results from their readings. Serving and training sets use both.
//!
//! A joined view has no state, and combines the results of other views at read time. The first round of reads uses the
//! request's keys. The second round covers the joins whose `key` is computed from the first.
//!
//! A *read index* numbers everything that can be read: first the ordinary views, as in `plan.views`, and after them the
//! joined ones. A *selection* is a read index with the wanted results (features) of that view.
//!
//! The protocols are specified in `docs/internals/protocols.md`.

mod evaluator;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_protocol::plan::Plan;

use self::evaluator::JoinFormulas;
pub use self::evaluator::{JoinReading, JoinedEvaluator, JoinedRow};
use crate::shard::ResultSelection;

/// The reads of one request. Every read of a view selects the same results, so that reads of the same key can be
/// merged.
#[derive(Debug)]
pub struct JoinedRead<'p> {
    /// The views that are read with the join keys of the request: the first round.
    pub direct: Vec<ResultSelection>,
    /// The views of joins with a `key`, each listed once: the second round.
    pub keyed: Vec<ResultSelection>,
    /// The requested joined views.
    pub joined: Vec<(ResultSelection, JoinedEvaluator<'p>)>,
}

impl<'p> JoinedRead<'p> {
    /// `requested` has at most one selection per view. All joins of a joined view are read, whichever results are
    /// requested, so that the offsets in the reply suffice to reproduce any of its results.
    #[must_use]
    pub fn new(plan: &'p Plan, mut requested: Vec<ResultSelection>) -> Self {
        let is_joined = |selection: &mut ResultSelection| selection.view >= plan.views.len();
        let mut joined = Vec::new();
        for selection in requested.extract_if(.., is_joined) {
            if let Some(view) = plan.reads().joined_view(selection.view) {
                joined.push((selection, JoinedEvaluator::new(plan, view)));
            }
        }
        if joined.is_empty() {
            return Self { direct: requested, keyed: Vec::new(), joined };
        }

        // The results to read from each ordinary view: the requested ones, plus the inputs of the joined views.
        let mut results: BTreeMap<usize, BTreeSet<usize>> =
            requested.iter().map(|selection| (selection.view, selection.results.iter().copied().collect())).collect();
        let mut direct: BTreeSet<usize> = results.keys().copied().collect();
        let mut keyed = BTreeSet::new();
        for view in joined.iter().map(|(_, evaluator)| evaluator.view) {
            for (join_index, join) in view.joins.iter().enumerate() {
                let used = view.inputs.iter().filter(|input| input.join == join_index).map(|input| input.result);
                results.entry(join.view).or_default().extend(used);
                let round = if join.key.is_some() { &mut keyed } else { &mut direct };
                round.insert(join.view);
            }
        }

        let select =
            |view: usize| ResultSelection { view, results: results[&view].iter().copied().collect::<Arc<[_]>>() };
        Self {
            direct: direct.into_iter().map(select).collect(),
            keyed: keyed.into_iter().map(select).collect(),
            joined,
        }
    }

    /// The read indexes of `direct`, `keyed` and `joined`, in this order. Each of these views can take parameters from
    /// the request.
    #[must_use]
    pub fn views(&self) -> Vec<usize> {
        let joined = self.joined.iter().map(|(selection, _)| selection);
        self.direct.iter().chain(&self.keyed).chain(joined).map(|selection| selection.view).collect()
    }
}

/// A [`JoinedRead`] that does not borrow its plan, and can be kept for later requests.
#[derive(Debug)]
pub struct PreparedRead {
    direct: Vec<ResultSelection>,
    keyed: Vec<ResultSelection>,
    joined: Vec<(ResultSelection, Arc<JoinFormulas>)>,
}

impl From<JoinedRead<'_>> for PreparedRead {
    fn from(JoinedRead { direct, keyed, joined }: JoinedRead<'_>) -> Self {
        let joined = joined.into_iter().map(|(selection, evaluator)| (selection, evaluator.formulas)).collect();
        Self { direct, keyed, joined }
    }
}

impl PreparedRead {
    /// Attaches the read to `plan`, which must be the plan that it was prepared for.
    #[must_use]
    pub fn bind<'p>(&self, plan: &'p Plan) -> JoinedRead<'p> {
        let joined = self.joined.iter().filter_map(|(selection, formulas)| {
            let view = plan.reads().joined_view(selection.view)?;
            Some((selection.clone(), JoinedEvaluator::with_formulas(plan, view, Arc::clone(formulas))))
        });
        JoinedRead { direct: self.direct.clone(), keyed: self.keyed.clone(), joined: joined.collect() }
    }
}

#[cfg(test)]
mod tests;
