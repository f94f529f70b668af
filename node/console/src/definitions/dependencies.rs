//! Finds the inputs of a feature, and the features and sinks that use it. Objects that could not be compiled are
//! omitted.
//!
//! A *stored* view aggregates the events of a source. A *joined* view has no state, and computes its features from
//! those of other views. The features of either kind are its *results*, and the *derived* ones are computed by a
//! formula.

use featuregrid_protocol::plan::{FormulaInput, Plan, ReadableView};

use super::{CurrentDefinitions, FeatureName};

#[derive(PartialEq, Eq)]
pub(crate) enum FeatureInput<'p> {
    Field(&'p str),
    Request(&'p str),
    Feature(FeatureName<'p>),
}

#[derive(Clone, Copy)]
pub(crate) struct CompiledFeature<'p> {
    plan: &'p Plan,
    view: ReadableView<'p>,
    /// The feature's index among the results of the view.
    result: usize,
}

impl CurrentDefinitions {
    pub(crate) fn compiled(&self, name: FeatureName<'_>) -> Option<CompiledFeature<'_>> {
        let plan = self.plan.as_ref()?;
        let view = plan.reads().readable(plan.reads().readable_index(name.view)?);
        Some(CompiledFeature { plan, view, result: view.results().position(|feature| feature == name.feature)? })
    }
}

impl<'p> CompiledFeature<'p> {
    fn name(self) -> FeatureName<'p> {
        FeatureName { view: self.view.name(), feature: self.view.results().nth(self.result).unwrap_or_default() }
    }

    /// The fields, request values and features that this feature is directly computed from.
    pub(crate) fn inputs(self) -> Vec<FeatureInput<'p>> {
        let Self { plan, view, result } = self;
        let feature = |view, result| Some(FeatureInput::Feature(Self { plan, view, result }.name()));
        let request = |index: usize| Some(FeatureInput::Request(&view.request().get(index)?.name));

        match view {
            // A formula's inputs are numbered: the values of the joins, then the view's own results, then request
            // values.
            ReadableView::Joined(joined) => {
                let inputs = joined.derived.get(result).into_iter().flat_map(|computed| computed.formula.inputs());
                let input = |(input, _)| match (joined.formula_input(input), joined.inputs.get(input)) {
                    (FormulaInput::Request(index), _) => request(index),
                    (_, Some(from_join)) => {
                        feature(plan.reads().readable(joined.joins[from_join.join].view), from_join.result)
                    }
                    (_, None) => feature(view, input - joined.inputs.len()),
                };
                inputs.filter_map(input).collect()
            }
            // The results of a stored view are its aggregates, followed by its derived features.
            ReadableView::Stored(stored) => match stored.features.get(result) {
                Some(aggregate) => {
                    // The measure has the expressions that are aggregated. A slot is the index of a field in the
                    // source.
                    let measure = &stored.measures[stored.ladders[aggregate.ladder].columns[aggregate.column].measure];
                    let value = measure.value.as_ref().map(|(value, _)| value);
                    let expressions = [value, measure.rank.as_ref(), measure.filter.as_ref(), stored.filter.as_ref()];
                    let used: Vec<_> =
                        expressions.into_iter().flatten().flat_map(|expression| expression.inputs()).collect();
                    let fields = plan.source_of(stored).slots().enumerate();
                    let fields = fields.filter(|(slot, _)| used.iter().any(|(used, _)| used == slot));

                    // A field that a derived source looks up is shown as the feature that supplies its value.
                    let looked_up = |slot| {
                        let derived = plan.sources.derived(stored.source)?;
                        let (view, result) =
                            plan.derivations().result_of_input(derived, &derived.inputs[derived.input_at(slot)?])?;
                        feature(ReadableView::Stored(view), result)
                    };
                    fields.map(|(slot, field)| looked_up(slot).unwrap_or(FeatureInput::Field(&field.name))).collect()
                }
                None => {
                    let derived = stored.derived.get(result - stored.features.len());
                    let input = |(input, _)| match stored.formula_input(input) {
                        FormulaInput::Result(result) => feature(view, result),
                        FormulaInput::Request(index) => request(index),
                    };
                    derived.into_iter().flat_map(|computed| computed.formula.inputs()).filter_map(input).collect()
                }
            },
        }
    }

    /// The features that have this feature as an input.
    pub(crate) fn dependents(self) -> Vec<FeatureName<'p>> {
        let Self { plan, view: this_view, .. } = self;
        // Another stored view can use this feature only through a lookup of its source.
        let views = plan.reads().readable_views().filter(|candidate| match candidate {
            ReadableView::Stored(view) => view.name == this_view.name() || view.uses_lookups(),
            ReadableView::Joined(_) => true,
        });
        let features =
            views.flat_map(|view| (0..view.results().count()).map(move |result| Self { plan, view, result }));
        let input = FeatureInput::Feature(self.name());
        features.filter(|feature| feature.inputs().contains(&input)).map(Self::name).collect()
    }

    /// The names of the sinks that send this feature.
    pub(crate) fn sinks(self) -> Vec<&'p str> {
        let is_this_view = |view: usize| self.plan.reads().readable(view).name() == self.view.name();
        let sinks = self.plan.sinks.iter().filter(|sink| {
            sink.views.iter().any(|sent| is_this_view(sent.view) && sent.current.results.contains(&self.result))
        });
        sinks.map(|sink| sink.name.as_str()).collect()
    }

    /// The features that differ from this one only in their window.
    pub(crate) fn other_windows(self) -> Vec<&'p str> {
        let ReadableView::Stored(view) = self.view else { return Vec::new() };
        let Some(feature) = view.features.get(self.result) else { return Vec::new() };
        let others = view.features.iter().filter(|other| other.name != feature.name);
        // `ladder` and `column` identify the stored aggregate that a feature reads.
        let others = others.filter(|other| {
            (other.operator, other.ladder, other.column) == (feature.operator, feature.ladder, feature.column)
        });
        others.map(|other| other.name.as_str()).collect()
    }
}
