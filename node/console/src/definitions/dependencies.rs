//! Finds the inputs of a feature, and the features and sinks that use it. Objects that could not be compiled are
//! omitted.
//!
//! A *stored* view aggregates the events of a source. A *joined* view has no state, and computes its features from
//! those of other views. The features of either kind are its *results*, and the *derived* ones are computed by a
//! formula.

use featuregrid_protocol::plan::{FormulaInput, JoinedViewPlan, Plan, ReadableView, ViewPlan};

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
        match self.view {
            ReadableView::Joined(joined) => self.inputs_in_joined_view(joined),
            // The results of a stored view are its aggregates, followed by its derived features.
            ReadableView::Stored(stored) if self.result < stored.features.len() => self.inputs_of_aggregate(stored),
            ReadableView::Stored(stored) => self.inputs_of_derived(stored),
        }
    }

    fn inputs_in_joined_view(self, joined: &'p JoinedViewPlan) -> Vec<FeatureInput<'p>> {
        let Some(derived) = joined.derived.get(self.result) else { return Vec::new() };

        // A formula's inputs are numbered: the values of the joins, then the view's own results, then request values.
        let mut inputs = Vec::new();
        for (number, _) in derived.formula.inputs() {
            if let FormulaInput::Request(index) = joined.formula_input(number) {
                inputs.extend(self.request_input(index));
            } else if let Some(from_join) = joined.inputs.get(number) {
                let join_view = self.plan.reads().readable(joined.joins[from_join.join].view);
                inputs.push(self.feature_input(join_view, from_join.result));
            } else {
                inputs.push(self.feature_input(self.view, number - joined.inputs.len()));
            }
        }
        inputs
    }

    fn inputs_of_aggregate(self, stored: &'p ViewPlan) -> Vec<FeatureInput<'p>> {
        // The aggregate's *measure* has the expressions that are evaluated for each event.
        let aggregate = &stored.features[self.result];
        let measure = &stored.measures[stored.ladders[aggregate.ladder].columns[aggregate.column].measure];
        let value = measure.value.as_ref().map(|(value, _)| value);
        let expressions = [value, measure.rank.as_ref(), measure.filter.as_ref(), stored.filter.as_ref()];
        let used: Vec<_> = expressions.into_iter().flatten().flat_map(|expression| expression.inputs()).collect();

        // Expressions refer to a field by its *slot*, its index in the source.
        let mut inputs = Vec::new();
        for (slot, field) in self.plan.source_of(stored).slots().enumerate() {
            if used.iter().any(|(used_slot, _)| *used_slot == slot) {
                inputs.push(self.looked_up_feature(stored, slot).unwrap_or(FeatureInput::Field(&field.name)));
            }
        }
        inputs
    }

    /// The feature that supplies the field at `slot`, if the view's source looks that field up in another view.
    fn looked_up_feature(self, stored: &ViewPlan, slot: usize) -> Option<FeatureInput<'p>> {
        let source = self.plan.sources.derived(stored.source)?;
        let input = &source.inputs[source.input_at(slot)?];
        let (view, result) = self.plan.derivations().result_of_input(source, input)?;
        Some(self.feature_input(ReadableView::Stored(view), result))
    }

    fn inputs_of_derived(self, stored: &'p ViewPlan) -> Vec<FeatureInput<'p>> {
        let Some(derived) = stored.derived.get(self.result - stored.features.len()) else { return Vec::new() };

        let mut inputs = Vec::new();
        for (number, _) in derived.formula.inputs() {
            match stored.formula_input(number) {
                FormulaInput::Result(result) => inputs.push(self.feature_input(self.view, result)),
                FormulaInput::Request(index) => inputs.extend(self.request_input(index)),
            }
        }
        inputs
    }

    fn feature_input(self, view: ReadableView<'p>, result: usize) -> FeatureInput<'p> {
        FeatureInput::Feature(Self { plan: self.plan, view, result }.name())
    }

    fn request_input(self, index: usize) -> Option<FeatureInput<'p>> {
        Some(FeatureInput::Request(&self.view.request().get(index)?.name))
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
