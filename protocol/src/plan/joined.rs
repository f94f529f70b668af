//! Joined views, which have no state and compute their results from other views at read time.
//!
//! A join reads one view, either for the keys of the request or for a `key` that a formula computes.
//!
//! Replies and training sets identify what was read by a *read index*, which counts first `Plan::views`, then
//! `Plan::joined_views`, then the joins that have a `key`. A join without `key` has the read index of its view.

use super::{DerivedFeature, FormulaInput, RequestValue, ResultType, ViewPlan};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedViewPlan {
    pub name: String,
    pub joins: Vec<JoinPlan>,
    /// The join keys that a request must supply for the joins without `key`, in order of first use.
    pub keys: Vec<String>,
    /// The request values that the joined view declares, followed by those that only the views of its joins declare.
    pub request: Vec<RequestValue>,
    /// The results of joins that the formulas use.
    pub inputs: Vec<JoinInput>,
    /// The results, in dependency order. A formula's inputs are numbered: first `inputs`, then `derived`, then
    /// `request`.
    pub derived: Vec<DerivedFeature>,
    /// The type of each result in `derived`. The formula of a vector or a histogram consists of a single input.
    pub types: Vec<ResultType>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinPlan {
    pub name: String,
    /// Index into `Plan::views`.
    pub view: usize,
    /// A formula for each join key of the view; `None` if the keys are those of the request.
    pub key: Option<Vec<DerivedFeature>>,
    /// The read index of the join.
    pub read: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinInput {
    /// Index into [`JoinedViewPlan::joins`].
    pub join: usize,
    /// Index among the [`ViewPlan::results`] of its view.
    pub result: usize,
}

impl JoinedViewPlan {
    /// Resolves the input number of a formula. Results are numbered through `inputs` and then `derived`.
    #[must_use]
    pub fn formula_input(&self, input: usize) -> FormulaInput {
        match input.checked_sub(self.inputs.len() + self.derived.len()) {
            None => FormulaInput::Result(input),
            Some(request_index) => FormulaInput::Request(request_index),
        }
    }

    /// The joins that have a `key`, with their indexes.
    pub fn keyed_joins(&self) -> impl Iterator<Item = (usize, &JoinPlan)> {
        self.joins.iter().enumerate().filter(|(_, join)| join.key.is_some())
    }

    /// Whether the key of a join is known only after other joins are read.
    #[must_use]
    pub fn waits_for_joins(&self, join: &JoinPlan) -> bool {
        let Some(key_parts) = &join.key else { return false };
        let is_join_result = |number: usize| number < self.inputs.len();
        key_parts.iter().flat_map(|part| part.formula.inputs()).any(|(number, _)| is_join_result(number))
    }
}

/// A view that a read request can name: a feature view or table with stored state, or a joined view.
#[derive(Clone, Copy, Debug)]
pub enum ReadableView<'p> {
    Stored(&'p ViewPlan),
    Joined(&'p JoinedViewPlan),
}

impl<'p> ReadableView<'p> {
    #[must_use]
    pub fn name(self) -> &'p str {
        match self {
            Self::Stored(view) => &view.name,
            Self::Joined(view) => &view.name,
        }
    }

    #[must_use]
    pub fn join_keys(self) -> Vec<&'p str> {
        match self {
            Self::Stored(view) => view.keys.iter().map(|(name, _)| name.as_str()).collect(),
            Self::Joined(view) => view.keys.iter().map(String::as_str).collect(),
        }
    }

    #[must_use]
    pub fn request(self) -> &'p [RequestValue] {
        match self {
            Self::Stored(view) => &view.request,
            Self::Joined(view) => &view.request,
        }
    }

    /// The result names in reply order.
    pub fn results(self) -> impl Iterator<Item = &'p str> {
        let (features, derived, row) = match self {
            Self::Stored(view) => (view.features.as_slice(), &*view.derived, view.table.as_ref()),
            Self::Joined(view) => (&[][..], &view.derived, None),
        };
        let features = features.iter().map(|feature| feature.name.as_str());
        let fields = row.into_iter().flat_map(|row| &row.fields).map(|field| field.name.as_str());
        features.chain(derived.iter().map(|derived| derived.name.as_str())).chain(fields)
    }

    /// # Panics
    ///
    /// If `result` is no index among [`Self::results`].
    #[must_use]
    pub fn result_type(self, result: usize) -> ResultType {
        match self {
            Self::Stored(view) => view.result_type(result),
            Self::Joined(view) => view.types[result],
        }
    }
}
