//! Computes the keys and the results of one joined view, which combines the results of other views at read time.
//!
//! A *join* reads one view, under the request's key or under a computed `key`. An *input* is one result of a join that
//! a formula uses. A *reading* is a value with its status and flags. `Mutation` branches are deliberate bugs that only
//! tests enable.

use std::borrow::{Borrow, Cow};
use std::sync::Arc;

use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{DerivedFeature, JoinInput, JoinedViewPlan, Plan};
use featuregrid_protocol::request::TypedRequestRow;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{FeatureReading, Value, ValueStatus};
use smallvec::SmallVec;

use crate::aggregate::AnswerSpec;
use crate::expression::{DerivedEvaluator, DerivedEvaluators, EvaluationTally};

const NULL: FeatureReading = FeatureReading {
    value: Value::Null,
    status: ValueStatus::NullValue,
    inexact_input: false,
    partial_coverage: false,
    rounded: false,
};

/// Lists and vectors are borrowed, because many rows may use the same one.
pub type JoinReading<'r> = FeatureReading<Cow<'r, Value>>;

/// One row of a request or of a training set.
#[derive(Clone, Copy)]
pub struct JoinedRow<'f, 'r> {
    pub as_of: Timestamp,
    /// The parameters that the request supplies for the joined view.
    pub sent: TypedRequestRow<'f>,
    /// Takes the number of a read (`join.read`) and the index of a result, and returns `None` if that read was not
    /// made. The result is flagged as `rounded` if its evaluation time was rounded.
    pub reading: &'f dyn Fn(usize, usize) -> Option<JoinReading<'r>>,
    /// Limits the work of list operations.
    pub tally: &'f EvaluationTally,
}

#[derive(Debug)]
pub struct JoinedEvaluator<'p> {
    pub view: &'p JoinedViewPlan,
    plan: &'p Plan,
    pub(super) formulas: Arc<JoinFormulas>,
}

/// The compiled part of a [`JoinedEvaluator`].
#[derive(Debug)]
pub(super) struct JoinFormulas {
    /// For each input, the reading to use if the entity is not found.
    without_events: Vec<FeatureReading>,
    /// For each join, the formulas of its key parts. Empty if the join has no `key`.
    keys: Vec<DerivedEvaluators>,
    results: DerivedEvaluators,
}

impl<'p> JoinedEvaluator<'p> {
    #[must_use]
    pub fn new(plan: &'p Plan, view: &'p JoinedViewPlan) -> Self {
        let compile =
            |formulas: &[DerivedFeature]| DerivedEvaluators::of_formulas(formulas, |at| view.formula_input(at));
        let without_events = view.inputs.iter().map(|input| {
            let read_view = &plan.views[view.joins[input.join].view];
            match read_view.features.get(input.result) {
                Some(feature) => AnswerSpec::of(read_view, feature).without_events(),
                // The results after a view's features are its derived features.
                None => NULL,
            }
        });

        let formulas = JoinFormulas {
            without_events: without_events.collect(),
            keys: view.joins.iter().map(|join| compile(join.key.as_deref().unwrap_or_default())).collect(),
            results: compile(&view.derived),
        };
        Self::with_formulas(plan, view, Arc::new(formulas))
    }

    pub(super) fn with_formulas(plan: &'p Plan, view: &'p JoinedViewPlan, formulas: Arc<JoinFormulas>) -> Self {
        Self { view, plan, formulas }
    }

    /// The canonical key of a join that has a `key`. Returns `None` if a part is null or too long.
    #[must_use]
    pub fn key(&self, join: usize, row: JoinedRow<'_, '_>) -> Option<Vec<u8>> {
        let inputs = self.inputs(row);
        let text_of = |formula: &DerivedEvaluator| match evaluate(formula, &inputs, row).value {
            Value::Null => None,
            Value::Text(text) if text.len() > KEY_PART_BYTES_MAX => None,
            Value::Text(text) => Some(text.into_string()),
            number => Some(number.to_string()),
        };
        let parts: Vec<String> = self.formulas.keys[join].iter().map(text_of).collect::<Option<_>>()?;

        let view = &self.plan.views[self.view.joins[join].view];
        let key = self.plan.key_encoder().encode_read_key(view, parts.iter().map(String::as_str));
        // A key that the view treats as null encodes as empty.
        if key.is_empty() { None } else { Some(key) }
    }

    /// All results, after all joins have been read.
    #[must_use]
    pub fn results(&self, row: JoinedRow<'_, '_>) -> Vec<FeatureReading> {
        let mut known = self.inputs(row);
        // An input that was read under a computed key inherits the flags and the status of each part of that key.
        for (input, JoinInput { join, .. }) in self.view.inputs.iter().enumerate() {
            for formula in self.formulas.keys[*join].iter() {
                let key_part = evaluate(formula, &known, row);
                inherit(&mut known[input], &key_part, key_part.status);
            }
        }

        // Results are appended after the inputs, so that later formulas can use earlier results.
        for result in self.formulas.results.iter() {
            known.push(evaluate(result, &known, row).map(Cow::Owned));
        }
        known.drain(self.view.inputs.len()..).map(|result| result.map(Cow::into_owned)).collect()
    }

    /// Reads all inputs of a row. An entity that is not found counts as one without events, so its count is 0, not
    /// null.
    fn inputs<'r>(&self, row: JoinedRow<'_, 'r>) -> SmallVec<JoinReading<'r>, 4> {
        let read_input = |(input, without_events): (&JoinInput, &FeatureReading)| {
            let reading =
                (row.reading)(self.view.joins[input.join].read, input.result).unwrap_or_else(|| NULL.map(Cow::Owned));
            match reading.status {
                ValueStatus::NotFound if enabled(Mutation::J3MissingIsNull) => NULL.map(Cow::Owned),
                ValueStatus::NotFound => FeatureReading {
                    value: Cow::Owned(without_events.value.clone()),
                    status: without_events.status,
                    ..reading
                },
                _ => reading,
            }
        };
        self.view.inputs.iter().zip(&self.formulas.without_events).map(read_input).collect()
    }
}

fn evaluate(formula: &DerivedEvaluator, known: &[JoinReading<'_>], row: JoinedRow<'_, '_>) -> FeatureReading {
    let mut reading = formula.evaluate(known, row.sent, row.as_of, row.tally);
    for used in formula.results() {
        inherit(&mut reading, &known[used], formula.status_of(&known[used]));
    }
    reading
}

/// Adds the flags of `used` to `reading`, which was computed from it. `reading` also takes `status` if that is more
/// severe than its own.
fn inherit(
    reading: &mut FeatureReading<impl Borrow<Value>>,
    used: &FeatureReading<impl Borrow<Value>>,
    status: ValueStatus,
) {
    let severity = |status| match status {
        ValueStatus::Present | ValueStatus::NullValue | ValueStatus::NotFound => 0,
        ValueStatus::OutsideMaxAge => 1,
        ValueStatus::Defaulted => 2,
        ValueStatus::Overflow => 3,
        ValueStatus::OutOfRange => 4,
    };
    // A null result is never reported as defaulted, even if one of its inputs was.
    let is_defaulted_null = status == ValueStatus::Defaulted && *reading.value.borrow() == Value::Null;
    if severity(status) > severity(reading.status) && !is_defaulted_null {
        reading.status = status;
    }

    reading.inexact_input |= used.inexact_input;
    reading.partial_coverage |= used.partial_coverage;
    reading.rounded |= used.rounded;
}
