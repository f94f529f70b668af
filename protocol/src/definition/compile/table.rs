//! Resolves the keys and the results of a table, and plans its view.
//!
//! A table is stored like a feature view, and so needs a `ViewPlan`. A table aggregates nothing, so two parts of that
//! plan are placeholders. The only *measure* (an aggregated input) just carries the id of the stored rows. The only
//! *ladder* (a layout of an entity's state) never expires.
//!
//! A source with `row_key` gets a hidden view of the same shape. This *row view* holds the newest record of each row
//! key.

use super::fields::FieldResolver;
use super::{canonical, view};
use crate::backfill::BackfillRequest;
use crate::definition::draft::table::TableDraft;
use crate::definition::draft::{DeclaredType, DefinitionsDraft, FieldDraft, FieldOrigin, SourceDraft, SourceKindDraft};
use crate::definition::shape::reject;
use crate::diagnostics::errors::{ErrorCollector, quoted};
use crate::expression::NameResolver;
use crate::ids::{ColumnId, ControlIndex, SourceId};
use crate::limits::{EVALUATION_TIME_STEP, FEATURES_PER_VIEW_MAX, TABLE_ROW_BYTES_MAX};
use crate::plan::{
    AccumulatorSet, ColumnPlan, FieldKind, JoinKey, LadderLevel, LadderPlan, Measure, MissingPolicy, Plan, SourcePast,
    SourcePlan, TableField, TableRow, TableValue, ViewBackfill, ViewPlan,
};
use crate::shared::SharedVec;
use crate::time::Span;

/// The context in which a new plan is compiled: the previous plan, and the control entry that replaces it.
#[derive(Clone, Copy)]
pub(super) struct PlanOrigin<'a> {
    pub(super) previous: Option<&'a Plan>,
    /// The control entry of the new plan.
    pub(super) index: ControlIndex,
    /// The backfill that the entry requests, if any.
    pub(super) backfill: Option<&'a BackfillRequest>,
}

impl PlanOrigin<'_> {
    /// The facts, such as imports, that a source inherits from the previous plan. A source is *pending* while the
    /// definitions in force lack it, because it was removed or only a backfill has added it. The new definitions
    /// declare this source, so the flag is cleared.
    pub(super) fn past_of(self, source: SourceId) -> SourcePast {
        let before = self.previous.and_then(|plan| plan.source(source));
        SourcePast { is_pending: false, ..before.map(|before| before.past.clone()).unwrap_or_default() }
    }
}

/// Returns the view of a table; `None` for other sources, and after an error.
pub(super) fn resolve(
    file: &DefinitionsDraft,
    id: SourceId,
    source: &SourceDraft,
    fields: &mut FieldResolver<'_>,
    origin: PlanOrigin<'_>,
    errors: &mut ErrorCollector,
) -> Option<ViewPlan> {
    let SourceKindDraft::Table { entity, table: TableDraft { delete_if, plan } } = &source.kind else { return None };
    let name = &source.name.value;
    let entity = entity.as_ref()?;
    let keys = view::keys(file, &format!("table {}", quoted(name)), entity, fields, errors)?;
    if keys.is_empty() {
        let advice = "the rows of a table need a key, so use an entity that has one";
        return reject(errors, entity.at, format!("the entity {} has no join keys; {advice}", quoted(&entity.value)));
    }

    let delete_if = view::optional_filter(delete_if.as_ref(), fields, errors)?;
    let row = TableRow { fields: results(source, &keys, fields, errors)?, delete_if };
    let rows_id = canonical::table_id(name, &keys, &row, plan, &source.event_timestamp.as_ref()?.value, fields);

    let table = ResolvedTable { name: name.clone(), entity: entity.value.clone(), source: id, keys, row, rows_id };
    Some(plan_view(&file.project.as_ref()?.value, table, origin))
}

/// The row view of a source, if the definitions declare it with `row_key`.
pub(super) fn row_view(project: &str, id: SourceId, source: &SourcePlan, origin: PlanOrigin<'_>) -> Option<ViewPlan> {
    let key = source.row_key().filter(|_| !source.past.is_pending)?;
    let row = TableRow { fields: Vec::new(), delete_if: None };
    // No view of the definitions can have this name.
    let name = format!("rows:{}", source.name);
    let table =
        ResolvedTable { name, entity: String::new(), source: id, keys: key.parts.clone(), row, rows_id: key.id };
    Some(plan_view(project, table, origin))
}

struct ResolvedTable {
    name: String,
    entity: String,
    source: SourceId,
    keys: Vec<(String, JoinKey)>,
    row: TableRow,
    /// A hash of all settings that the stored rows depend on. The table keeps its state only while this id is
    /// unchanged.
    rows_id: ColumnId,
}

fn plan_view(
    project: &str,
    table: ResolvedTable,
    PlanOrigin { previous, index, backfill }: PlanOrigin<'_>,
) -> ViewPlan {
    let ResolvedTable { name, entity, source, keys, row, rows_id } = table;
    let view_id = canonical::view_id(project, &name, &entity);
    let is_rebuilt = backfill.is_some_and(|backfill| backfill.rebuild.contains(&name));
    // The previous view, if its state can be reused.
    let before =
        previous.and_then(|plan| plan.view(&name)).filter(|before| before.measures[0].id == rows_id && !is_rebuilt);
    // Record which backfill has built the state. Reused state keeps its record. New state is built by this entry's
    // backfill, if there is one, in a hidden *prepared* view.
    let backfilled = match before {
        Some(before) => before.backfilled.clone(),
        None if backfill.is_some() => {
            Some(ViewBackfill { since: index, ids: canonical::prepared_id(view_id, index), intervals: Vec::new() })
        }
        None => None,
    };

    ViewPlan {
        id: view_id,
        name,
        entity,
        source,
        keys,
        filter: None,
        max_age: None,
        missing: MissingPolicy::NotFound,
        measures: vec![measure(rows_id)].into(),
        ladders: before.map_or_else(|| vec![ladder(index)], |before| before.ladders.clone()),
        features: SharedVec::default(),
        derived: SharedVec::default(),
        request: Vec::new(),
        backfilled,
        table: Some(row),
        is_label: false,
    }
}

/// Resolves the results of a table: the fields with a type or an expression, except for the join keys.
fn results(
    source: &SourceDraft,
    keys: &[(String, JoinKey)],
    fields: &mut FieldResolver<'_>,
    errors: &mut ErrorCollector,
) -> Option<Vec<TableField>> {
    let is_result = |field: &&FieldDraft| {
        let has_type = field.declared != DeclaredType::Undeclared || matches!(field.origin, FieldOrigin::Computed(_));
        has_type && keys.iter().all(|(key, _)| *key != field.name.value)
    };
    let result = |field: &FieldDraft| {
        let value = match field.declared {
            DeclaredType::Kind(FieldKind::Vector(length)) => {
                TableValue::Vector(fields.slot(&field.name.value)?, length)
            }
            DeclaredType::Kind(FieldKind::List(list)) => TableValue::List(fields.slot(&field.name.value)?, list),
            _ => TableValue::Scalar(fields.resolve(&field.name, None, errors)?),
        };
        Some(TableField { name: field.name.value.clone(), value })
    };
    // Collect first, so that all errors are reported.
    let results: Vec<_> = source.fields.as_ref()?.iter().filter(is_result).map(result).collect();
    let results: Vec<TableField> = results.into_iter().collect::<Option<_>>()?;

    // Only vectors count with their size. Each value also needs one byte for its null flag.
    let bytes: usize = results.iter().map(|field| field.value.result_type().vector_bytes() + 1).sum();
    match size_problem(results.len(), bytes) {
        Some(problem) => reject(errors, source.name.at, format!("table {} {problem}", quoted(&source.name.value))),
        None => Some(results),
    }
}

/// Describes why a table cannot have `count` results in rows of `bytes`, or returns `None` if it can.
fn size_problem(count: usize, bytes: usize) -> Option<String> {
    if count == 0 {
        Some("has no results; add a `type` to the fields that reads return".to_owned())
    } else if count > FEATURES_PER_VIEW_MAX {
        Some(format!("has {count} results; the limit is {FEATURES_PER_VIEW_MAX}"))
    } else if bytes > TABLE_ROW_BYTES_MAX {
        Some(format!("has rows of {bytes} bytes; the limit is {TABLE_ROW_BYTES_MAX}: move vectors to another table"))
    } else {
        None
    }
}

fn measure(id: ColumnId) -> Measure {
    Measure { id, filter: None, value: None, rank: None, exact_up_to: None, text_limit: None, marks: None }
}

/// The only ladder of a table. Rows never expire, as in a lifetime window.
fn ladder(since: ControlIndex) -> LadderPlan {
    LadderPlan {
        levels: vec![LadderLevel { hop: EVALUATION_TIME_STEP, span: Span(0) }],
        lifetime: true,
        exact: false,
        quarters: None,
        columns: vec![ColumnPlan { measure: 0, accumulators: AccumulatorSet::NOTHING, since }],
    }
}
