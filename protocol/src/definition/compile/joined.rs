//! Resolves the joins, keys and results of joined views.
//!
//! A joined view computes its results at read time from other views, its *joins*:
//!
//! ```text
//! joins:
//!   paid: spend
//!   merchant: { view: merchants, key: { merchant_id: paid.shop } }
//! derived:
//!   category: merchant.category
//! ```
//!
//! The join `paid` has no `key`, so it reads the view `spend` with the join keys of the request. The join `merchant`
//! computes its key by a formula. Such a formula may use request values and the results of joins without `key`.

use std::collections::BTreeMap;

use super::derived_feature::{DerivedResolver, FormulaScope};
use crate::definition::draft::DefinitionsDraft;
use crate::definition::draft::joined::{JoinDraft, JoinedViewDraft};
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::expression::{Expression, SyntaxTree, ValueType, field_name, request_name};
use crate::limits::{FEATURES_PER_VIEW_MAX, REQUEST_VALUES_PER_VIEW_MAX};
use crate::plan::{DerivedFeature, JoinInput, JoinPlan, JoinedViewPlan, RequestValue, ViewPlan};

/// Returns the joined views in order of name, without those that have an error.
pub(super) fn resolve_all(
    file: &DefinitionsDraft,
    views: &[ViewPlan],
    errors: &mut ErrorCollector,
) -> Vec<JoinedViewPlan> {
    let mut all: Vec<_> = file.joined_views.iter().filter_map(|draft| resolve(draft, file, views, errors)).collect();
    all.sort_by(|left, right| left.name.cmp(&right.name));

    // `read` is the number under which a join's results are stored. A join without `key` uses the index of its view.
    // Each join with a `key` gets its own number, after those of all views and joined views.
    let first = views.len() + all.len();
    let keyed = all.iter_mut().flat_map(|view| &mut view.joins).filter(|join| join.key.is_some());
    for (join, read) in keyed.zip(first..) {
        join.read = read;
    }
    all
}

fn resolve(
    draft: &JoinedViewDraft,
    file: &DefinitionsDraft,
    views: &[ViewPlan],
    errors: &mut ErrorCollector,
) -> Option<JoinedViewPlan> {
    check_shape(draft, file, errors)?;

    // Find the view of each join. Collect in two steps, here and below, so that all errors are reported and not only
    // the first.
    let view_indexes: Vec<_> = draft.joins.iter().map(|join| find_view("join", join, file, views, errors)).collect();
    let view_indexes: Vec<usize> = view_indexes.into_iter().collect::<Option<_>>()?;
    let view_of_join: Vec<&ViewPlan> = view_indexes.iter().map(|view| &views[*view]).collect();

    // The *inputs* are the results of these views that any formula names.
    let mut sequences = BTreeMap::new();
    let inputs = find_inputs(draft, &view_of_join, &mut sequences, errors)?;

    // Type-check the formulas over these inputs: first those of the keys, then those of the view's own results.
    let scope = FormulaScope {
        derived: &draft.derived,
        sequences: &sequences,
        request: Some(&draft.request),
        are_results_known: true,
        is_joined: true,
    };
    let input_types = inputs.iter().map(|(_, input)| Some(view_of_join[input.join].result_type(input.result)));
    let mut resolver = DerivedResolver::new(scope, inputs.iter().map(|(name, _)| name.as_str()), input_types.collect());
    let joins = draft.joins.iter().zip(view_indexes).map(|(join, view)| {
        let key = match &join.key {
            None => None,
            Some(parts) => Some(resolve_key(draft, join, parts, &views[view], &mut resolver, errors)?),
        };
        // For a join with a `key`, this module's `resolve_all` replaces `read` later.
        Some(JoinPlan { name: join.name.value.clone(), view, key, read: view })
    });
    let joins: Vec<Option<JoinPlan>> = joins.collect();
    let (derived, types) = resolver.resolve_all(errors)?;
    let joins: Vec<JoinPlan> = joins.into_iter().collect::<Option<_>>()?;

    let keys = requested_keys(&joins, views);
    let request = request_values(draft, &view_of_join, errors)?;
    let inputs = inputs.into_iter().map(|(_, input)| input).collect();
    Some(JoinedViewPlan { name: draft.name.value.clone(), joins, keys, request, inputs, derived, types })
}

/// The distinct join keys that a read must send: those of the joins without `key`.
fn requested_keys(joins: &[JoinPlan], views: &[ViewPlan]) -> Vec<String> {
    let mut keys: Vec<String> = Vec::new();
    for (key, _) in joins.iter().filter(|join| join.key.is_none()).flat_map(|join| &views[join.view].keys) {
        if !keys.contains(key) {
            keys.push(key.clone());
        }
    }
    keys
}

fn check_shape(draft: &JoinedViewDraft, file: &DefinitionsDraft, errors: &mut ErrorCollector) -> Option<()> {
    let problem = if file.view_names().any(|name| name == draft.name.value) {
        "has the same name as a feature view or table; rename one of them".to_owned()
    } else if draft.joins.iter().all(|join| join.key.is_some()) {
        "needs a join without `key`, which defines the join keys of a read; add one".to_owned()
    } else if draft.derived.is_empty() || draft.derived.len() > FEATURES_PER_VIEW_MAX {
        format!("needs 1 to {FEATURES_PER_VIEW_MAX} results under `derived`")
    } else {
        return Some(());
    };
    reject(errors, draft.name.at, format!("joined view {} {problem}", quoted(&draft.name.value)))
}

/// The index of the view that a join or lookup names. A view that is declared but has an error is not reported again.
pub(super) fn find_view(
    noun: &str,
    join: &JoinDraft,
    file: &DefinitionsDraft,
    views: &[ViewPlan],
    errors: &mut ErrorCollector,
) -> Option<usize> {
    let LocatedText { at, value: name } = &join.view;
    let declared = || file.view_names();
    let owner = format!("{noun} {}", quoted(&join.name.value));
    // `file.views` is `None` if that section is invalid, in which case any name may be right.
    if declared().any(|known| known == name) || file.views.is_none() {
        return views.iter().position(|view| view.name == *name);
    }

    if file.joined_views.iter().any(|view| view.name.value == *name) {
        let verb = if noun == "join" { noun } else { "look up" };
        return reject(errors, *at, format!("{owner}: {} is a joined view; {verb} its feature views", quoted(name)));
    }
    errors.add_unknown(*at, format!("{owner}: there is no feature view or table {}", quoted(name)), name, declared());
    None
}

/// The distinct names `JOIN.RESULT` of all formulas. A sequence (a list of records) yields one input for each of its
/// fields, and is added to `sequences`.
fn find_inputs(
    draft: &JoinedViewDraft,
    view_of_join: &[&ViewPlan],
    sequences: &mut BTreeMap<String, Vec<String>>,
    errors: &mut ErrorCollector,
) -> Option<Vec<(String, JoinInput)>> {
    let keys = draft.joins.iter().flat_map(|join| join.key.iter().flatten()).map(|(_, formula)| formula);
    let formulas = keys.chain(draft.derived.iter().filter_map(|derived| derived.formula.as_ref()));
    let errors_before = errors.len();
    let mut inputs: Vec<(String, JoinInput)> = Vec::new();
    for LocatedText { at, value } in formulas.flat_map(SyntaxTree::names) {
        if request_name(&value).is_some() {
            continue;
        }
        // A name without a dot refers to one of the joined view's own results, and is checked later.
        let Some((name, result)) = value.split_once('.') else { continue };
        let Some(join) = draft.joins.iter().position(|join| join.name.value == name) else {
            let known = draft.joins.iter().map(|join| join.name.value.as_str());
            errors.add_unknown(at, format!("this view has no join {}", quoted(name)), name, known);
            continue;
        };

        let view = view_of_join[join];
        let fields = view.sequence_fields(result);
        let mut results: Vec<String> = fields.iter().map(|field| field_name(result, field)).collect();
        if fields.is_empty() {
            results.push(result.to_owned());
        } else {
            sequences.insert(value.clone(), fields);
        }

        for used in results {
            let Some(result_index) = view.result_index(&used) else {
                let message = format!("there is no result {} in feature view {}", quoted(&used), quoted(&view.name));
                errors.add_unknown(at, message, &used, view.results());
                continue;
            };
            let input = JoinInput { join, result: result_index };
            if inputs.iter().all(|(_, known)| *known != input) {
                inputs.push((format!("{name}.{used}"), input));
            }
        }
    }
    (errors.len() == errors_before).then_some(inputs)
}

/// Returns the formulas in the order of the view's join keys.
fn resolve_key(
    draft: &JoinedViewDraft,
    join: &JoinDraft,
    parts: &[(LocatedText, SyntaxTree)],
    view: &ViewPlan,
    resolver: &mut DerivedResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<DerivedFeature>> {
    let owner = format!("join {}, `key`", quoted(&join.name.value));
    check_key_names(&owner, parts, view, errors)?;

    // A key may only use request values, and the results (`JOIN.RESULT`) of joins without `key`.
    let is_available = |name: &str| {
        if request_name(name).is_some() {
            return true;
        }
        let Some((join_name, _)) = name.split_once('.') else { return false };
        draft.joins.iter().any(|other| other.key.is_none() && other.name.value == join_name)
    };
    let resolve_part = |name: &str| {
        let Some((_, formula)) = parts.iter().find(|(part, _)| part.value == name) else {
            let message =
                format!("{owner}: {} is missing, but is a join key of {}; add it", quoted(name), quoted(&view.name));
            return reject(errors, join.name.at, message);
        };
        if let Some(used) = formula.names().iter().find(|used| !is_available(&used.value)) {
            let advice = "use only request values and results of joins without `key`";
            return reject(
                errors,
                used.at,
                format!("{owner}: {} is not available here; {advice}", quoted(&used.value)),
            );
        }
        let checked = resolver.check(formula, errors)?;
        let checked = check_key_type(&owner, formula, checked, errors)?;
        Some(DerivedFeature { name: name.to_owned(), formula: checked, default: None })
    };

    let key: Vec<_> = view.keys.iter().map(|(name, _)| name.as_str()).map(resolve_part).collect();
    key.into_iter().collect()
}

pub(super) fn check_key_names(
    owner: &str,
    parts: &[(LocatedText, SyntaxTree)],
    view: &ViewPlan,
    errors: &mut ErrorCollector,
) -> Option<()> {
    let names = || view.keys.iter().map(|(name, _)| name.as_str());
    let Some((stray, _)) = parts.iter().find(|(part, _)| names().all(|name| name != part.value)) else {
        return Some(());
    };
    let message = format!("{owner}: {} has no join key {}", quoted(&view.name), quoted(&stray.value));
    errors.add_unknown(stray.at, message, &stray.value, names());
    None
}

pub(super) fn check_key_type(
    owner: &str,
    formula: &SyntaxTree,
    checked: Expression,
    errors: &mut ErrorCollector,
) -> Option<Expression> {
    if checked.of == ValueType::Text || checked.of.scale() == Some(0) {
        return Some(checked);
    }
    let advice = "a key must be text or a whole number, so convert it with string(...) or int(...)";
    reject(errors, formula.at, format!("{owner}: this is {}; {advice}", checked.of))
}

/// The request values that the joined view declares, followed by the other ones of the views that it joins.
fn request_values(
    draft: &JoinedViewDraft,
    view_of_join: &[&ViewPlan],
    errors: &mut ErrorCollector,
) -> Option<Vec<RequestValue>> {
    let declared = draft.request.iter().map(|value| value.resolved());
    let mut values: Vec<RequestValue> = declared.collect::<Option<_>>()?;
    for value in view_of_join.iter().flat_map(|view| &view.request) {
        if values.iter().all(|known| known.name != value.name) {
            values.push(value.clone());
        }
    }

    if values.len() > REQUEST_VALUES_PER_VIEW_MAX {
        let limit = format!("the limit is {REQUEST_VALUES_PER_VIEW_MAX}; split the joined view");
        return reject(
            errors,
            draft.name.at,
            format!("it has {} request values with its joins; {limit}", values.len()),
        );
    }
    Some(values)
}
