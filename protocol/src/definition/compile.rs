//! Compiles a draft (parsed definitions) to a plan.
//!
//! - `fields`, `view`, `sequence`, `table`, `derived_feature`, `joined`, `service` and `sink` resolve names and types.
//! - `constant` parses numbers, and `wide` finds the expressions that need 38 digits.
//! - `canonical` computes stable ids, and `planning` and `ladder` lay out the state of each view.
//! - `derived_source` orders the derived sources, and `lookups` resolves each of them.
//! - `source_ids` numbers the sources, `successors` replaces some, and `unchanged` rejects changes of immutable settings.
//! - `row_key` has the rules for sources with changing rows, and `record_keys` finds the key fields for erasures.
//!
//! A source's id is its index in `sources`, and never changes. A source that is not served, because it was removed or
//! only a running backfill has added it, stays in the plan as *pending*. A source *has segments* if its log is in the
//! object store: tables, sources with `row_key`, and derived sources, which add looked-up values to a parent's events.

mod canonical;
mod constant;
mod derived_feature;
mod derived_source;
mod fields;
mod joined;
mod ladder;
mod lookups;
mod planning;
mod record_keys;
mod row_key;
mod sequence;
mod service;
mod sink;
mod source_ids;
mod successors;
mod table;
mod unchanged;
mod view;
mod wide;

pub(super) use self::canonical::prepared_id;

use std::sync::Arc;

use self::derived_source::DerivedEntry;
use self::fields::FieldResolver;
use super::draft::{DefinitionsDraft, SourceDraft, SourceKindDraft, ViewDraft};
use crate::backfill::BackfillRequest;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::diagnostics::location::LocatedText;
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, SourceId};
use crate::plan::{Plan, PushPlan, RowKeyPlan, SourceKind, SourcePast, SourcePlan, ViewPlan};
use crate::shared::SharedVec;
use crate::time::Span;

/// Returns `None` if a required part is missing. Errors are added to `errors`.
pub(super) fn plan(
    draft: &DefinitionsDraft,
    previous: Option<&Plan>,
    index: ControlIndex,
    backfill: Option<&BackfillRequest>,
    errors: &mut ErrorCollector,
) -> Option<Plan> {
    // `sources`, `fields` and later `source_plans` are all indexed by source id, which is called `at` as an index.
    let sources = source_ids::sources_by_id(draft, previous, backfill, errors);
    let mut fields: Vec<FieldResolver<'_>> = sources
        .iter()
        .map(|source| FieldResolver::new(source.and_then(|source| source.fields.as_deref()), errors))
        .collect();

    // `placed` pairs each view with the index of its source.
    let placed: Vec<(usize, &ViewDraft)> =
        draft.views.iter().flatten().filter_map(|view| Some((find_source(view, &sources, errors)?, view))).collect();
    let resolved = resolve_plain_views(draft, &sources, &placed, &mut fields, errors);
    let origin = table::PlanOrigin { previous, index, backfill };
    let tables = resolve_tables(draft, &sources, &mut fields, origin, errors);

    if let (Some(project), Some(previous)) = (&draft.project, previous) {
        unchanged::check(project, &sources, previous, errors);
    }
    service::check_views(draft, errors);

    let mut source_plans = plan_sources(&sources, &mut fields, origin, errors);
    let has_invalid_source = source_plans
        .iter()
        .zip(&sources)
        .any(|(plan, source)| plan.is_none() && source.is_some() && !is_derived(*source));
    if has_invalid_source {
        return None;
    }

    // Resolving has checked the names and types of a view. Planning lays out its state, which depends on the source's
    // `slack`: how far into the past it can be read.
    let mut views = tables;
    for view in resolved {
        let slack = source_plans[view.source].as_ref()?.slack;
        views.push(plan_view(view, slack, origin, errors));
    }

    // Derived sources come last, because their fields have the types of the results that they look up.
    for DerivedEntry { at, parent, name, draft: derived_draft } in derived_source::in_order(&sources, &placed, errors) {
        let id = SourceId(at as u16);
        fields[at] = fields[usize::from(parent.0)].clone();
        let scope = lookups::LookupScope { file: draft, sources: &source_plans, views: &views };
        let Some(source) = scope.resolve(derived_draft, parent, &mut fields[at], errors) else { continue };
        for (_, view) in placed.iter().filter(|(source_index, _)| *source_index == at) {
            if let Some(resolved) = view::resolve(draft, view, id, &mut fields[at], errors) {
                views.push(plan_view(resolved, source.slack, origin, errors));
            }
        }
        source_plans[at] =
            Some(SourcePlan { name: name.to_owned(), past: origin.past_of(id), push: PushPlan::default(), ..source });
    }

    let source_plans = complete_sources(source_plans, origin)?;
    Some(assemble(draft, source_plans, views, &fields, origin, errors))
}

/// Fills the reserved ids, and names the objects of the new sources. Returns `None` if a source is invalid.
fn complete_sources(plans: Vec<Option<SourcePlan>>, origin: table::PlanOrigin<'_>) -> Option<Vec<SourcePlan>> {
    let mut sources: Vec<SourcePlan> = Vec::new();
    for (id, plan) in (0..).map(SourceId).zip(plans) {
        let mut source = match plan {
            None if id.is_reserved() => source_ids::placeholder(sources.first()?),
            plan => plan?,
        };
        if let Some(previous) = origin.previous.filter(|previous| previous.source(id).is_none() && !id.is_reserved()) {
            source_ids::name_stored_objects(&mut source, previous, origin.index);
            successors::link(&mut source, previous);
        }
        sources.push(source);
    }
    Some(sources)
}

fn is_derived(source: Option<&SourceDraft>) -> bool {
    source.is_some_and(|source| matches!(source.kind, SourceKindDraft::Derived(_)))
}

/// Resolves the names and types of the views whose sources are not derived. Leaves out the views that do not resolve.
fn resolve_plain_views(
    draft: &DefinitionsDraft,
    sources: &[Option<&SourceDraft>],
    placed: &[(usize, &ViewDraft)],
    fields: &mut [FieldResolver<'_>],
    errors: &mut ErrorCollector,
) -> Vec<view::ResolvedView> {
    let mut resolved = Vec::new();
    for &(at, view) in placed.iter().filter(|(at, _)| !is_derived(sources[*at])) {
        let Some(resolved_view) = view::resolve(draft, view, SourceId(at as u16), &mut fields[at], errors) else {
            continue;
        };
        if sources[at].is_some_and(|source| source.row_key().is_some()) {
            row_key::check_view(view, &resolved_view, errors);
        }
        resolved.push(resolved_view);
    }
    resolved
}

/// A table is both a source and a view. Returns the view of each table among `sources`.
fn resolve_tables(
    draft: &DefinitionsDraft,
    sources: &[Option<&SourceDraft>],
    fields: &mut [FieldResolver<'_>],
    origin: table::PlanOrigin<'_>,
    errors: &mut ErrorCollector,
) -> Vec<ViewPlan> {
    let mut tables = Vec::new();
    for (at, source) in sources.iter().enumerate() {
        let Some(source) = *source else { continue };
        tables.extend(table::resolve(draft, SourceId(at as u16), source, &mut fields[at], origin, errors));
    }
    tables
}

/// The plan of each source, by id. An entry is `None` if the source is invalid, if its id is newly reserved, or if it is
/// a derived source, which is planned later.
fn plan_sources(
    sources: &[Option<&SourceDraft>],
    fields: &mut [FieldResolver<'_>],
    origin: table::PlanOrigin<'_>,
    errors: &mut ErrorCollector,
) -> Vec<Option<SourcePlan>> {
    let plans = (0..).map(SourceId).zip(sources).map(|(id, source_draft)| {
        let before = origin.previous.and_then(|plan| plan.source(id));
        let Some(source_draft) = source_draft else { return before.map(source_ids::absent) };
        let key = row_key::resolve(source_draft, &mut fields[usize::from(id.0)], errors);
        let mut plan = source_plan(source_draft, key, origin.past_of(id))?;
        if source_draft.is_event_source() {
            let computed_fields = fields[usize::from(id.0)].computed_fields();
            plan.push = PushPlan { returns: source_draft.push_returns, computed_fields };
        }
        if let Some(before) = before {
            row_key::check_unchanged(source_draft, &plan, before, errors);
        }
        Some(plan)
    });
    plans.collect()
}

/// Builds the plan from its sources and views, and resolves what refers to them: joined views, the keys for erasures,
/// services and sinks.
fn assemble(
    draft: &DefinitionsDraft,
    source_plans: Vec<SourcePlan>,
    mut views: Vec<ViewPlan>,
    fields: &[FieldResolver<'_>],
    origin: table::PlanOrigin<'_>,
    errors: &mut ErrorCollector,
) -> Plan {
    let table::PlanOrigin { previous, index, .. } = origin;
    views.sort_by(|left, right| left.name.cmp(&right.name));
    let joined_views = joined::resolve_all(draft, &views, errors);
    let coverage = previous.map(|previous| previous.coverage.clone()).unwrap_or_default();
    let project = draft.project.as_ref().map(|project| project.value.clone()).unwrap_or_default();
    // New definitions cancel any running backfill, so it ends without having switched (`false`).
    let backfills = previous.map(|previous| previous.backfills.after_end(false)).unwrap_or_default();
    let row_views =
        (0..).map(SourceId).zip(&source_plans).filter_map(|(id, source)| table::row_view(&project, id, source, origin));
    let mut plan = Plan {
        index,
        row_views: row_views.collect(),
        project,
        sources: source_plans.into(),
        views: views.into(),
        joined_views: joined_views.into(),
        services: SharedVec::default(),
        coverage,
        sinks: Vec::new(),
        backfills,
        erasures: previous.map(|previous| previous.erasures.clone()).unwrap_or_default(),
        metadata: Arc::default(),
    };

    record_keys::resolve(draft, fields, previous, &mut plan);
    plan.services = draft.services.iter().map(|service| service::resolve(service, &plan, errors)).collect();
    // After an error, a view or sink may be missing, and each use of it would be reported as another error.
    if errors.is_empty() {
        plan.sinks = sink::resolve_all(&draft.sinks, &plan, previous, fields, errors);
    }
    plan
}

fn plan_view(
    view: view::ResolvedView,
    slack: Span,
    origin: table::PlanOrigin<'_>,
    errors: &mut ErrorCollector,
) -> ViewPlan {
    let table::PlanOrigin { previous, index, backfill } = origin;
    // Also check the size limits without the previous plan. A training set plans the view from scratch, so that all its
    // windows share their tiles (stored aggregates), and large features then need more memory.
    let anew = (previous.is_some() && view.has_large_tiles()).then(|| view.clone());
    let planned = planning::plan(view, previous, slack, index, backfill, errors);
    if errors.is_empty()
        && let Some(view) = anew
    {
        planning::plan(view, None, slack, index, None, errors);
    }
    planned
}

/// The index of a view's source. Reports an unknown name.
fn find_source(view: &ViewDraft, sources: &[Option<&SourceDraft>], errors: &mut ErrorCollector) -> Option<usize> {
    let word = view.source.as_ref()?;
    let names = || sources.iter().flatten().map(|source| source.name.value.as_str());
    let found = sources.iter().position(|source| source.is_some_and(|source| source.name.value == word.value));

    if found.and_then(|at| sources[at]).is_some_and(SourceDraft::is_table) {
        let advice = "a feature view aggregates events; read the table itself, or in a joined view, or declare its topic as a source with `row_key`";
        errors.add(word.at, format!("{} is a table, and {advice}", quoted(&word.value)));
        return None;
    }
    if found.is_none() && !sources.is_empty() {
        let message =
            format!("feature view {}, `source`: there is no source {}", quoted(&view.name.value), quoted(&word.value));
        errors.add_unknown(word.at, message, &word.value, names());
    }
    found
}

fn source_plan(draft: &SourceDraft, row_key: Option<RowKeyPlan>, past: SourcePast) -> Option<SourcePlan> {
    let declared = |field: &super::draft::FieldDraft| match &field.origin {
        super::draft::FieldOrigin::Path(field) => Some(field.clone()),
        super::draft::FieldOrigin::Computed(_) => None,
    };
    let kind = match (&draft.kind, row_key) {
        (SourceKindDraft::Events, _) => SourceKind::Events,
        (SourceKindDraft::ChangingRows { table, .. }, Some(key)) => SourceKind::ChangingRows(table.plan.clone(), key),
        // An invalid row key has been reported. Compilation continues without the key, to find further errors.
        (SourceKindDraft::Table { table, .. } | SourceKindDraft::ChangingRows { table, .. }, _) => {
            SourceKind::Table(table.plan.clone())
        }
        // A derived source is planned later, after the views that it looks up.
        (SourceKindDraft::Derived(_), _) => return None,
    };

    Some(SourcePlan {
        name: draft.name.value.clone(),
        topic: draft.topic.as_ref().map(|word: &LocatedText| word.value.clone())?,
        format: draft.format.as_ref().map(|format| format.value.clone()).unwrap_or_default(),
        fields: draft.fields.iter().flatten().filter_map(declared).collect(),
        reading: draft.reading.value,
        event_timestamp: draft.event_timestamp.as_ref()?.value.clone(),
        event_id: draft.event_id.as_ref().map(|id| id.value.clone()),
        allowed_lateness: draft.allowed_lateness.value,
        explode: draft.explode.as_ref().map(|path| path.value.clone()),
        max_skew: draft.max_skew.value,
        slack: draft.slack.value,
        lateness_clock: draft.lateness_clock.value,
        late_policy: draft.late_policy,
        undated: draft.undated,
        level: FormatLevel::NEWEST,
        dedup_window: draft.dedup_window.map(|window| window.value),
        kind,
        push: PushPlan::default(),
        past,
    })
}
