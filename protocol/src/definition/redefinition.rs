//! Finds the features and services that a change removes or redefines, and refuses that for protected ones.
//!
//! A result is one named output of a view, such as `spend_5m`. `ServiceResult` identifies any result, in a service or
//! not, by the index of its view and its index in that view.
//!
//! A result's *meaning* is a canonical text of its definition. A result is redefined if its meaning changes.

use std::collections::{BTreeMap, BTreeSet};

use super::change::declared_sink;
use super::meaning::own_meanings;
use super::metadata;
use super::objects::{self, ObjectReference};
use crate::diagnostics::errors::ErrorCollector;
use crate::diagnostics::location::TextLocation;
use crate::expression::{Expression, canonical};
use crate::plan::{JoinedViewPlan, ObjectKind, Plan, ReadableView, ServicePlan, ServiceResult};
use crate::yaml::YamlNode;

/// The results of `old` that `new` lacks or defines differently. Results that merely depend on these are not included.
#[must_use]
pub fn redefined_results(old: &Plan, new: &Plan) -> BTreeSet<ServiceResult> {
    let mut found = BTreeSet::new();
    for (view, before) in old.reads().readable_views().enumerate() {
        let now = new.reads().readable_index(before.name()).map(|view| new.reads().readable(view));
        let new_meanings: BTreeMap<&str, String> =
            now.iter().flat_map(|now| now.results().zip(meanings(new, *now))).collect();
        let is_replaced = old.views.get(view).is_some_and(|view| new.sources.has_replaced(view.source));
        for (result, (name, meaning)) in before.results().zip(meanings(old, before)).enumerate() {
            if is_replaced || new_meanings.get(name) != Some(&meaning) {
                found.insert(ServiceResult { view, result });
            }
        }
    }
    found
}

/// The services of `old` that `new` lacks, or that have other columns there.
pub fn redefined_services<'p>(old: &'p Plan, new: &Plan) -> impl Iterator<Item = &'p ServicePlan> {
    old.services.iter().filter(|before| {
        let old_columns = before.results.iter().map(|result| old.reads().feature_reference(*result));
        new.service(&before.name).is_none_or(|now| {
            let new_columns = now.results.iter().map(|result| new.reads().feature_reference(*result));
            !new_columns.eq(old_columns)
        })
    })
}

/// The owners whose objects `new` removes entirely, as happens when one team applies its files without `--only`.
pub fn removed_owners<'p>(old: &'p Plan, new: &'p Plan) -> impl Iterator<Item = &'p str> {
    let mut remaining = new.metadata.owners();
    // An owner also remains if one of its former objects still exists, even under a different owner.
    for kind in ObjectKind::ALL {
        remaining.extend(new.declared_names(kind).map(|name| old.metadata.owner(kind, name)));
    }
    old.metadata.owners().into_iter().filter(move |owner| !remaining.contains(owner))
}

/// Reports what is protected in `old`, and would be removed or redefined. `root` is the tree of `new`.
pub(super) fn check_protection(old: &Plan, new: &Plan, root: &YamlNode, errors: &mut ErrorCollector) {
    let redefined = redefined_results(old, new);
    // Reports at most one error for a protected `subject`, which is `object` or one of its features. The error names
    // the first of these causes that applies:
    // - `object` is removed;
    // - one of the subject's `results`, or a result that they are computed from, is redefined;
    // - the definition of `object` itself has changed (`is_changed`).
    let mut report_if_affected = |subject: String,
                                  object: ObjectReference<'_>,
                                  is_changed: bool,
                                  results: Vec<ServiceResult>| {
        let cause = old.lineage().with_inputs(results).intersection(&redefined).next().copied();
        let (what, place) = if objects::find(root, object).is_none() {
            ("removes it".to_owned(), object)
        } else if let Some(result) = cause {
            let view = ObjectReference { kind: ObjectKind::View, name: old.reads().readable(result.view).name() };
            (format!("removes or redefines `{}`", old.reads().feature_reference(result)), view)
        } else if is_changed {
            ("redefines it".to_owned(), object)
        } else {
            return;
        };
        errors.add(
            objects::find(root, place).map_or(TextLocation::START, |object| object.name.at),
            format!("{subject} is protected, and this change {what}; its owner must first remove `protected`, with an `apply` that makes no other change to it"),
        );
    };

    for kind in ObjectKind::ALL {
        for (name, metadata) in old.metadata.of_kind(kind) {
            // A table is both a source and a view, and is checked only as a view.
            if kind == ObjectKind::Source && old.has_table(name) {
                continue;
            }
            let object = ObjectReference { kind, name };
            let results = results_of(old, object);
            if metadata.own.is_protected {
                // `parts` has one text for the settings and one for each field. All protected parts must remain, so
                // adding a field is allowed.
                let has_changed_text = || {
                    objects::find(root, object)
                        .is_some_and(|now| !metadata.protected_parts.is_subset(&metadata::parts(now)))
                };
                let is_changed = match kind {
                    // A view changes only through its results, which are compared separately.
                    ObjectKind::View => false,
                    ObjectKind::Service => redefined_services(old, new).any(|service| service.name == *name),
                    ObjectKind::Sink => has_other_records(old, new, name) || has_changed_text(),
                    ObjectKind::Source | ObjectKind::Entity => has_changed_text(),
                };
                report_if_affected(format!("{} `{name}`", kind.name()), object, is_changed, results);
                continue;
            }

            // The object is not protected as a whole, but single features may be.
            let is_protected = |result: &ServiceResult| {
                metadata.results.get(old.reads().result_name(*result)).is_some_and(|declared| declared.is_protected)
            };
            for result in results.into_iter().filter(is_protected) {
                let subject = format!("feature `{}`", old.reads().feature_reference(result));
                let is_changed = false;
                report_if_affected(subject, object, is_changed, vec![result]);
            }
        }
    }
}

/// Whether a sink's records change. Compares the plans, because the sink's text does not show what it inherits from a
/// service or another sink.
fn has_other_records(old: &Plan, new: &Plan, sink: &str) -> bool {
    let [before, now] = [old, new].map(|plan| {
        let sink = plan.sink(sink)?;
        let features = Vec::from_iter(sink.results().map(|result| plan.reads().feature_reference(result)));
        Some((declared_sink(sink), features))
    });
    before != now
}

/// The results that an object has or reads.
fn results_of(plan: &Plan, ObjectReference { kind, name }: ObjectReference<'_>) -> Vec<ServiceResult> {
    match kind {
        ObjectKind::View => {
            plan.reads().readable_index(name).into_iter().flat_map(|view| plan.reads().results_of_view(view)).collect()
        }
        ObjectKind::Service => plan.service(name).map(|service| service.results.clone()).unwrap_or_default(),
        ObjectKind::Sink => plan.sink(name).into_iter().flat_map(|sink| plan.lineage().results_of_sink(sink)).collect(),
        ObjectKind::Source => {
            // Only a derived source reads results: those that it looks up for its events.
            let derived = plan.sources.id_of(name).and_then(|source| plan.sources.derived(source));
            derived.map(|derived| plan.lineage().looked_up_results(derived, &derived.inputs)).unwrap_or_default()
        }
        ObjectKind::Entity => Vec::new(),
    }
}

/// A canonical text of each result's definition, which stays the same when other results are added.
fn meanings(plan: &Plan, view: ReadableView<'_>) -> Vec<String> {
    match view {
        ReadableView::Joined(view) => view
            .derived
            .iter()
            .map(|feature| format!("{} {:?}", joined_meaning(plan, view, &feature.formula), feature.default))
            .collect(),
        ReadableView::Stored(view) => own_meanings(plan.source_of(view), view),
    }
}

/// The canonical text of a formula of a joined view, with names in place of input numbers. The numbers count through
/// the results of joins (`inputs`), then the view's own results (`derived`), then its request values.
fn joined_meaning(plan: &Plan, view: &JoinedViewPlan, formula: &Expression) -> String {
    canonical(formula, &|number| {
        let Some(input) = view.inputs.get(number) else {
            let request = view.request.iter().map(|value| format!("request.{} {:?}", value.name, value.kind));
            let derived = view.derived.iter().map(|feature| feature.name.clone());
            return derived.chain(request).nth(number - view.inputs.len()).unwrap_or_default();
        };

        let join = &view.joins[input.join];
        let key: Vec<_> = join.key.iter().flatten().map(|part| joined_meaning(plan, view, &part.formula)).collect();
        format!("{} {key:?}", plan.reads().feature_reference(ServiceResult { view: join.view, result: input.result }))
    })
}
