//! Resolves the names in derived features and sorts the features by dependency.

use std::collections::BTreeMap;

use super::view::default;
use crate::definition::draft::{self, ViewDraft};
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::expression::{self, Expression, NameResolver, TypeClass, ValueType, request_name};
use crate::plan::{DerivedFeature, ResultType};

/// Returns `None` after reporting an unknown name or a cycle. `result_types` has the type of each feature result, or
/// `None` if the feature has a reported error.
pub(super) fn resolve(
    view: &ViewDraft,
    result_types: Vec<Option<ResultType>>,
    errors: &mut ErrorCollector,
) -> Option<Vec<DerivedFeature>> {
    let results = view.features.iter().flat_map(|feature| &feature.results);
    let result_indexes: BTreeMap<&str, usize> =
        results.zip(0..).map(|(result, at)| (result.name.value.as_str(), at)).collect();
    let first: usize = view.features.iter().map(|feature| feature.results.len()).sum();
    let values = (first + view.derived.len()..).zip(view.request.iter().flatten());
    let mut resolver = DerivedResolver {
        first,
        request_values: values
            .map(|(at, sent)| (sent.name.value.as_str(), (at, sent.kind.map(ValueType::from))))
            .collect(),
        drafts: view.derived.iter().zip(0..).map(|(draft, at)| (draft.name.value.as_str(), at)).collect(),
        result_indexes,
        result_types,
        view,
        state: vec![VisitState::Unvisited; view.derived.len()],
        sorted: Vec::new(),
    };
    let found: Vec<Option<()>> =
        (0..view.derived.len()).map(|at| resolver.visit(at, &mut Vec::new(), errors)).collect();
    found.into_iter().all(|found| found.is_some()).then_some(resolver.sorted)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VisitState {
    Unvisited,
    /// Its dependencies are being resolved.
    InProgress,
    Done,
    /// An error has been reported.
    Failed,
}

struct DerivedResolver<'d> {
    view: &'d ViewDraft,
    /// How many results come before the derived ones.
    first: usize,
    /// Result indexes by name: features first, then derived features in sorted order.
    result_indexes: BTreeMap<&'d str, usize>,
    /// Result types by index.
    result_types: Vec<Option<ResultType>>,
    /// Input index (after all results) and type of each request value.
    request_values: BTreeMap<&'d str, (usize, Option<ValueType>)>,
    /// Index of each derived feature in the draft.
    drafts: BTreeMap<&'d str, usize>,
    state: Vec<VisitState>,
    sorted: Vec<DerivedFeature>,
}

impl<'d> DerivedResolver<'d> {
    /// Appends a derived feature after its dependencies. `path` is the chain of its dependents being visited.
    fn visit(&mut self, at: usize, path: &mut Vec<usize>, errors: &mut ErrorCollector) -> Option<()> {
        match self.state[at] {
            VisitState::Done => return Some(()),
            VisitState::Failed => return None,
            VisitState::InProgress => {
                let begin = path.iter().position(|other| *other == at).unwrap_or(0);
                self.report_cycle(&path[begin..], errors);
                return None;
            }
            VisitState::Unvisited => {}
        }
        self.state[at] = VisitState::InProgress;
        path.push(at);
        let done = self.resolve_one(at, path, errors);
        path.pop();
        self.state[at] = if done.is_some() { VisitState::Done } else { VisitState::Failed };
        done
    }

    fn resolve_one(&mut self, at: usize, path: &mut Vec<usize>, errors: &mut ErrorCollector) -> Option<()> {
        let view = self.view;
        let draft::DerivedDraft { name, formula, default: written } = &view.derived[at];
        let formula = formula.as_ref()?;
        let names = formula.names();
        if names.is_empty() {
            let message = "the expression must use a result or a request value";
            return reject(errors, name.at, format!("derived {}: {message}", quoted(&name.value)));
        }
        // Collect first, so that all errors are reported.
        let known: Vec<Option<()>> = names.iter().map(|used| self.resolve_dependency(used, path, errors)).collect();
        known.into_iter().collect::<Option<Vec<()>>>()?;
        let formula = expression::check(formula, Some(TypeClass::Number), self, errors)?;
        let default = match written {
            None => None,
            Some(word) => Some(default(word, ResultType::Scalar(formula.of), errors)?),
        };
        self.result_types.push(Some(ResultType::Scalar(formula.of)));
        self.result_indexes.insert(&name.value, self.first + self.sorted.len());
        self.sorted.push(DerivedFeature { name: name.value.clone(), formula, default });
        Some(())
    }

    fn resolve_dependency(
        &mut self,
        used: &LocatedText,
        path: &mut Vec<usize>,
        errors: &mut ErrorCollector,
    ) -> Option<()> {
        let name = used.value.as_str();
        if let Some(name) = request_name(name) {
            return self.resolve_request_value(used, name, errors);
        }
        if self.result_indexes.contains_key(name) {
            return Some(());
        }
        if let Some(at) = self.drafts.get(name).copied() {
            return self.visit(at, path, errors);
        }
        if self.view.are_results_known {
            let message = format!("this view has no result {}", quoted(name));
            let known = self.result_indexes.keys().chain(self.drafts.keys());
            let known: std::collections::BTreeSet<&str> = known.copied().collect();
            errors.add_unknown(used.at, message, name, known);
        }
        None
    }

    fn resolve_request_value(&self, used: &LocatedText, name: &str, errors: &mut ErrorCollector) -> Option<()> {
        if let Some((_, of)) = self.request_values.get(name) {
            return of.map(|_| ());
        }
        let list = self.view.request.as_ref()?;
        let message = format!("this view has no request value {}", quoted(name));
        if list.is_empty() {
            let advice = format!("declare it, for example `request: {{ {name}: decimal(2) }}`");
            return reject(errors, used.at, format!("{message}; {advice}"));
        }
        errors.add_unknown(used.at, message, name, self.request_values.keys().copied());
        None
    }

    /// The input index and type of a name.
    fn find(&self, name: &str) -> Option<(usize, ResultType)> {
        match request_name(name) {
            Some(name) => self.request_values.get(name).and_then(|(at, of)| Some((*at, ResultType::Scalar((*of)?)))),
            None => {
                let place = *self.result_indexes.get(name)?;
                Some((place, self.result_types.get(place).copied().flatten()?))
            }
        }
    }

    fn report_cycle(&self, cycle: &[usize], errors: &mut ErrorCollector) {
        let names = cycle.iter().chain(cycle.first()).filter_map(|at| self.view.derived.get(*at));
        let names: Vec<String> = names.map(|derived| quoted(&derived.name.value)).collect();
        if let Some(first) = cycle.first().and_then(|at| self.view.derived.get(*at)) {
            let message = format!("derived {} depends on itself: {}; remove the cycle", names[0], names.join(" -> "));
            errors.add(first.name.at, message);
        }
    }
}

impl NameResolver for DerivedResolver<'_> {
    fn class(&self, name: &str) -> Option<TypeClass> {
        match self.find(name)? {
            (_, ResultType::Scalar(of)) => Some(ValueType::class(of)),
            (_, ResultType::List(_) | ResultType::Counts(_)) => None,
        }
    }

    fn resolve(&mut self, word: &LocatedText, _: Option<TypeClass>, errors: &mut ErrorCollector) -> Option<Expression> {
        match self.find(&word.value)? {
            (at, ResultType::Scalar(of)) => Some(Expression::input(at, of)),
            (_, ResultType::List(_) | ResultType::Counts(_)) => {
                let message = format!("{} has several values; an expression needs a single value", quoted(&word.value));
                reject(errors, word.at, message)
            }
        }
    }

    fn has_event(&self) -> bool {
        false
    }
}
