//! Resolves derived features, which are formulas over other results of a view and over request values.
//!
//! A depth-first search type-checks each formula after its dependencies, which also sorts the features and finds
//! cycles. Functions return `None` after an error has been reported.
//!
//! A compiled formula refers to its inputs by *input index*. For a view with the results `sum` and `count`, the derived
//! features `excess: request.amount - mean` and `mean: sum / count`, and the request value `amount`:
//!
//! ```text
//! 0 sum, 1 count      the results of the features
//! 2 mean, 3 excess    the derived features, each after its dependencies
//! 4 amount            the request values
//! ```
//!
//! The search itself identifies a derived feature by its *draft index*, the position at which the user wrote it.

use std::collections::BTreeMap;

use super::view::default;
use crate::definition::draft::{self, ViewDraft};
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::expression::{self, Expression, NameResolver, SyntaxKind, SyntaxTree, TypeClass, ValueType, request_name};
use crate::format_level::FormatLevel;
use crate::plan::{DerivedFeature, ListType, ResultType, record_fields};

/// Returns `None` after reporting an unknown name or a cycle. `result_types` has the type of each feature result, or
/// `None` if the feature has a reported error.
pub(super) fn resolve(
    view: &ViewDraft,
    result_types: Vec<Option<ResultType>>,
    errors: &mut ErrorCollector,
) -> Option<Vec<DerivedFeature>> {
    let results: Vec<_> = view.features.iter().flat_map(draft::FeatureDraft::result_names).collect();
    let results = results.iter().map(|name| name.value.as_str());
    let scope = FormulaScope {
        derived: &view.derived,
        sequences: &sequence_fields(view),
        request: view.request.as_deref(),
        are_results_known: view.are_results_known,
        is_joined: false,
    };
    DerivedResolver::new(scope, results, result_types).resolve_all(errors).map(|(derived, _)| derived)
}

/// The field names of each *sequence*, by the name of its window. A sequence is a list of records, with several fields
/// for each event, as in `last_n: [item, price]`.
fn sequence_fields(view: &ViewDraft) -> BTreeMap<String, Vec<String>> {
    let mut sequences = BTreeMap::new();
    for feature in view.features.iter().filter(|feature| !feature.fields.is_empty()) {
        let is_list = feature.operator.as_ref().is_some_and(|(operator, _)| operator.list_length().is_some());
        if !is_list {
            continue;
        }
        for window in &feature.results {
            let fields = feature.fields.iter().map(|field| field.value.clone()).collect();
            sequences.insert(window.name.value.clone(), fields);
        }
    }
    sequences
}

/// What the formulas of a view can name, apart from the results before them.
#[derive(Clone, Copy)]
pub(super) struct FormulaScope<'d> {
    pub(super) derived: &'d [draft::DerivedDraft],
    /// The declared request values, or `None` if their section is invalid.
    pub(super) request: Option<&'d [draft::RequestValueDraft]>,
    /// False if a feature is invalid. Unknown names are then not reported, because they may refer to that feature.
    pub(super) are_results_known: bool,
    /// The fields of each list of records among the results.
    pub(super) sequences: &'d BTreeMap<String, Vec<String>>,
    /// Whether the view is a joined view, which combines other views. Only its formulas may be lists or use `as_of()`.
    pub(super) is_joined: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VisitState {
    Unvisited,
    /// The feature's dependencies are being resolved.
    InProgress,
    Done,
    /// An error has been reported.
    Failed,
}

pub(super) struct DerivedResolver<'d> {
    view: FormulaScope<'d>,
    /// The input index of the first derived feature.
    first: usize,
    /// Result indexes by name: features first, then derived features in sorted order.
    result_indexes: BTreeMap<&'d str, usize>,
    /// Result types by index.
    result_types: Vec<Option<ResultType>>,
    /// Input index (after all results) and type of each request value.
    request_values: BTreeMap<&'d str, (usize, Option<ResultType>)>,
    /// Index of each derived feature in the draft.
    drafts: BTreeMap<&'d str, usize>,
    /// By draft index.
    state: Vec<VisitState>,
    sorted: Vec<DerivedFeature>,
}

impl<'d> DerivedResolver<'d> {
    /// `results` and `result_types` are the names and types of the results before the derived ones.
    pub(super) fn new(
        view: FormulaScope<'d>,
        results: impl Iterator<Item = &'d str>,
        result_types: Vec<Option<ResultType>>,
    ) -> Self {
        let results: Vec<&str> = results.collect();
        let first = results.len();
        let first_request_index = first + view.derived.len();
        let request_values = (first_request_index..)
            .zip(view.request.into_iter().flatten())
            .map(|(input_index, sent)| (sent.name.value.as_str(), (input_index, sent.kind.map(ResultType::from))))
            .collect();
        Self {
            first,
            request_values,
            drafts: view.derived.iter().zip(0..).map(|(draft, at)| (draft.name.value.as_str(), at)).collect(),
            result_indexes: results.into_iter().zip(0..).collect(),
            result_types,
            view,
            state: vec![VisitState::Unvisited; view.derived.len()],
            sorted: Vec::new(),
        }
    }

    /// The derived features in order of dependency, and their types.
    pub(super) fn resolve_all(mut self, errors: &mut ErrorCollector) -> Option<(Vec<DerivedFeature>, Vec<ResultType>)> {
        // Continue after a failure, so that all errors are reported.
        let mut has_failed = false;
        for draft_index in 0..self.state.len() {
            let visited = self.visit(draft_index, &mut Vec::new(), errors);
            has_failed |= visited.is_none();
        }
        if has_failed {
            return None;
        }
        Some((self.sorted, self.result_types.into_iter().skip(self.first).flatten().collect()))
    }

    /// Checks a formula whose names are only request values and results before the derived ones.
    pub(super) fn check(&mut self, formula: &SyntaxTree, errors: &mut ErrorCollector) -> Option<Expression> {
        self.resolve_dependencies(formula, &mut Vec::new(), errors)?;
        expression::check(formula, None, self, errors)
    }

    /// Appends a derived feature after its dependencies. `path` is the chain of its dependents being visited.
    fn visit(&mut self, draft_index: usize, path: &mut Vec<usize>, errors: &mut ErrorCollector) -> Option<()> {
        match self.state[draft_index] {
            VisitState::Done => return Some(()),
            VisitState::Failed => return None,
            VisitState::InProgress => {
                let begin = path.iter().position(|other| *other == draft_index).unwrap_or(0);
                self.report_cycle(&path[begin..], errors);
                return None;
            }
            VisitState::Unvisited => {}
        }

        self.state[draft_index] = VisitState::InProgress;
        path.push(draft_index);
        let done = self.resolve_one(draft_index, path, errors);
        path.pop();
        self.state[draft_index] = if done.is_some() { VisitState::Done } else { VisitState::Failed };
        done
    }

    fn resolve_one(&mut self, draft_index: usize, path: &mut Vec<usize>, errors: &mut ErrorCollector) -> Option<()> {
        let view = self.view;
        let draft::DerivedDraft { name, formula: syntax, default: written_default } = &view.derived[draft_index];
        let syntax = syntax.as_ref()?;
        if syntax.names().is_empty() && !view.is_joined {
            let message = "the expression must use a result or a request value";
            return reject(errors, name.at, format!("derived {}: {message}", quoted(&name.value)));
        }

        self.resolve_dependencies(syntax, path, errors)?;
        let (formula, result_type) = self.check_feature_formula(syntax, errors)?;

        if !view.is_joined && !result_type.is_scalar() {
            let advice = "only a joined view can return a computed list; move it to a joined view, or use size(...), sum(...) or [0]";
            return reject(
                errors,
                name.at,
                format!("derived {} has several values, and {advice}", quoted(&name.value)),
            );
        }
        if !view.is_joined && !formula.of.is_number() {
            errors.require_level(FormatLevel::FOUR, name.at, "a derived feature that is not a number");
        }

        let default = match written_default {
            None => None,
            Some(word) => Some(default(word, result_type, errors)?),
        };
        self.result_types.push(Some(result_type));
        self.result_indexes.insert(&name.value, self.first + self.sorted.len());
        self.sorted.push(DerivedFeature { name: name.value.clone(), formula, default });
        Some(())
    }

    /// Type-checks the formula of a derived feature whose dependencies are resolved.
    fn check_feature_formula(
        &mut self,
        syntax: &SyntaxTree,
        errors: &mut ErrorCollector,
    ) -> Option<(Expression, ResultType)> {
        // In a joined view, a bare name passes its input through, whatever the type.
        if let SyntaxKind::Name(input_name) = &syntax.shape
            && self.view.is_joined
            && self.record_fields(input_name).is_empty()
        {
            let (input, result_type) = self.find(input_name)?;
            return Some((Expression::input(input, result_type.item()), result_type));
        }

        let wanted = if self.view.is_joined { None } else { Some(TypeClass::Number) };
        let formula = expression::check_result(syntax, wanted, self, errors)?;
        // `formula.of` is the type of one value. A formula with a maximum length yields a list of such values.
        let list = formula.length_max().map(|max| ResultType::List(ListType::native(formula.of, max)));
        let result_type = list.unwrap_or(formula.of.into());
        Some((formula, result_type))
    }

    fn resolve_dependencies(
        &mut self,
        formula: &SyntaxTree,
        path: &mut Vec<usize>,
        errors: &mut ErrorCollector,
    ) -> Option<()> {
        // Collect first, so that all errors are reported.
        let known: Vec<Option<()>> =
            formula.names().iter().map(|used| self.resolve_dependency(used, path, errors)).collect();
        known.into_iter().collect()
    }

    fn resolve_dependency(
        &mut self,
        used: &LocatedText,
        path: &mut Vec<usize>,
        errors: &mut ErrorCollector,
    ) -> Option<()> {
        let name = used.value.as_str();
        // A whole list of records is a feature or a request value, so it has no dependencies.
        if !self.record_fields(name).is_empty() {
            return Some(());
        }
        if let Some(name) = request_name(name) {
            return self.resolve_request_value(used, name, errors);
        }
        if self.result_indexes.contains_key(name) {
            // Fails silently if the result has no type, because its error has been reported.
            return self.find(name).map(drop);
        }
        if let Some(draft_index) = self.drafts.get(name).copied() {
            return self.visit(draft_index, path, errors);
        }

        if self.view.are_results_known {
            let message = format!("this view has no result {}", quoted(name));
            let known = self.result_indexes.keys().chain(self.drafts.keys());
            let known: std::collections::BTreeSet<&str> =
                known.copied().chain(self.view.sequences.keys().map(String::as_str)).collect();
            errors.add_unknown(used.at, message, name, known);
        }
        None
    }

    fn resolve_request_value(&self, used: &LocatedText, name: &str, errors: &mut ErrorCollector) -> Option<()> {
        if let Some((_, of)) = self.request_values.get(name) {
            return of.map(|_| ());
        }

        let list = self.view.request?;
        let message = format!("this view has no request value {}", quoted(name));
        if list.is_empty() {
            let advice = format!("declare it with its type, such as `request: {{ {name}: text }}`, int or decimal(2)");
            return reject(errors, used.at, format!("{message}; {advice}"));
        }
        errors.add_unknown(used.at, message, name, self.request_values.keys().copied());
        None
    }

    /// The input index and type of a name.
    fn find(&self, name: &str) -> Option<(usize, ResultType)> {
        if let Some(value_name) = request_name(name) {
            let (index, result_type) = *self.request_values.get(value_name)?;
            return Some((index, result_type?));
        }
        let index = *self.result_indexes.get(name)?;
        let result_type = *self.result_types.get(index)?;
        Some((index, result_type?))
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
            _ => None,
        }
    }

    fn resolve(&mut self, word: &LocatedText, _: Option<TypeClass>, _: &mut ErrorCollector) -> Option<Expression> {
        self.find(&word.value).map(|(at, of)| Expression::input(at, of.item()))
    }

    fn collection_type(&self, name: &str) -> Option<ResultType> {
        self.find(name).map(|(_, of)| of).filter(|of| !of.is_scalar())
    }

    fn resolve_collection(&mut self, word: &LocatedText, _: &mut ErrorCollector) -> Option<usize> {
        self.find(&word.value).map(|(at, _)| at)
    }

    /// The fields of the list of records with this name; empty for any other name.
    fn record_fields(&self, name: &str) -> Vec<String> {
        let Some(name) = request_name(name) else { return self.view.sequences.get(name).cloned().unwrap_or_default() };
        // In a request, such a list is declared as one value per field: `recent_price` for `price` of `recent`.
        let values = self.view.request.into_iter().flatten();
        let lists = values.filter(|value| value.records.as_ref().is_some_and(|records| records.value == name));
        record_fields(name, lists.map(|list| list.name.value.as_str()))
    }

    fn has_event(&self) -> bool {
        false
    }

    fn has_as_of(&self) -> bool {
        self.view.is_joined
    }

    fn has_flags(&self) -> bool {
        true
    }
}
