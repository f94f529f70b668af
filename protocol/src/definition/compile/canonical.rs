//! Builds canonical texts of views and measures (a filter and an input that are aggregated). The hashes of these texts
//! are the view and column ids, under which state is stored.
//!
//! Two definitions share a column iff they yield the same rows and values for any events. Fields are identified by path
//! and type, not by name; order and repetition of the operands of `&&` and `||` are ignored. Strings are
//! length-prefixed to avoid ambiguity.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use super::fields::FieldResolver;
use crate::derived::LookupId;
use crate::expression::{Expression, canonical};
use crate::ids::{ColumnId, ControlIndex, ViewId};
use crate::number::NumericDomain;
use crate::plan::{
    DatedRows, FieldPlan, FieldRules, FieldSlot, JoinKey, LookupPlan, Measure, MeasureType, PathStep, ReadingVersion,
    RecordPart, TablePlan, TableRow, TableValue,
};

pub(super) fn view_id(project: &str, view: &str, entity: &str) -> ViewId {
    ViewId(xxh3_64([text("view"), text(project), text(view), text(entity)].concat().as_bytes()))
}

/// The id of the hidden view in which the backfill that began at `index` builds new state for `view`.
pub(in crate::definition) fn prepared_id(view: ViewId, index: ControlIndex) -> ViewId {
    ViewId(xxh3_64(format!("prepared {} {}", view.0, index.0).as_bytes()))
}

/// The part that all measures of a view share: source, keys and view filter.
pub(super) fn rows(
    source: &str,
    keys: &[(String, JoinKey)],
    filter: Option<&Expression>,
    fields: &FieldResolver<'_>,
) -> String {
    let part = |key: &JoinKey| match key {
        JoinKey::Field(slot) => path(*slot, fields) + &fields.field(*slot).map(key_type).unwrap_or_default(),
        JoinKey::Computed(expression) => expression_text(expression, fields),
    };
    let keys: String = keys.iter().map(|(name, key)| text(name) + &part(key)).collect();
    format!("rows {} keys({keys}) {}", text(source), condition(filter, fields))
}

/// The id of a measure of a view with these `rows`.
pub(super) fn column_id(
    rows: &str,
    Measure { filter, value, rank, exact_up_to, text_limit, .. }: &Measure,
    fields: &FieldResolver<'_>,
) -> ColumnId {
    let value = match value {
        Some((expression, measure_type)) => expression_text(expression, fields) + &items(*measure_type),
        None => "none".to_owned(),
    };
    let rank = rank.as_ref().map_or_else(String::new, |order| format!(" by {}", expression_text(order, fields)));
    let exact = exact_up_to.map_or_else(String::new, |most| format!(" exact up to {most}"));
    let texts = text_limit.map_or_else(String::new, |most| format!(" texts up to {most}"));
    ColumnId(xxh3_64(
        format!("{rows} where {} value {value}{rank}{exact}{texts}", condition(filter.as_ref(), fields)).as_bytes(),
    ))
}

/// The id of everything that the stored rows of a table depend on.
pub(super) fn table_id(
    name: &str,
    keys: &[(String, JoinKey)],
    row: &TableRow,
    table: &TablePlan,
    timestamp: &FieldPlan,
    fields: &FieldResolver<'_>,
) -> ColumnId {
    let values = row.fields.iter().map(|field| match &field.value {
        TableValue::Scalar(value) => text(&format!("{} {}", expression_text(value, fields), value.of)),
        TableValue::List(slot, list) => text(&format!("{} list({:?}, {})", path(*slot, fields), list.item, list.max)),
        TableValue::Vector(slot, dimension) => text(&format!("{} vector({dimension})", path(*slot, fields))),
    });
    let dated = table.dated.map_or_else(String::new, |DatedRows { delay, ttl }| {
        let field = text(&(timestamp.place_settings() + &timestamp.rules.settings()));
        format!("{field} delay {} ttl {}", delay.0, ttl.map_or(0, |ttl| ttl.0))
    });

    // `delete_if` takes the place of a view's filter. A missing filter is written as `true`, so `deletes` tells the two
    // apart.
    let rows = rows(name, keys, row.delete_if.as_ref(), fields);
    let deletes = row.delete_if.is_some();
    let all = format!("table {rows} {deletes} values({}) keep {} {dated}", values.collect::<String>(), table.keep.0);
    ColumnId(xxh3_64(all.as_bytes()))
}

pub(super) fn row_key_id(
    parts: &[(String, JoinKey)],
    delete_if: Option<&Expression>,
    fields: &FieldResolver<'_>,
) -> ColumnId {
    ColumnId(xxh3_64(format!("row key {} {}", rows("", parts, delete_if, fields), delete_if.is_some()).as_bytes()))
}

/// The id of a looked-up value. `meaning` is the canonical text of the result that is looked up, and `request` has the
/// request values that this result needs.
pub(super) fn lookup_id(
    lookup: &LookupPlan,
    meaning: &str,
    request: &BTreeMap<String, Expression>,
    fields: &FieldResolver<'_>,
) -> LookupId {
    // A lookup is described like a view whose join keys have no names, and which has no filter.
    let key: Vec<_> = lookup.key.iter().map(|part| (String::new(), part.clone())).collect();
    let request: String =
        request.iter().map(|(name, value)| text(name) + &text(&expression_text(value, fields))).collect();
    let read = rows(&lookup.view, &key, None, fields);
    let backdate = if lookup.backdate { "" } else { " without backdating" };
    LookupId(xxh3_64(format!("lookup {read} wait {}{backdate} {} {request}", lookup.wait.0, text(meaning)).as_bytes()))
}

/// Prefixes a text with its length: `user` becomes `4:user`.
fn text(text: &str) -> String {
    format!("{}:{text}", text.len())
}

/// The canonical text of a field. Parsing rules appear only if they are not the defaults, so that columns from before
/// these rules existed keep their ids.
fn path(slot: FieldSlot, fields: &FieldResolver<'_>) -> String {
    let Some(field) = fields.field(slot) else { return String::new() };
    let steps = field.path.iter().map(|step| match step {
        PathStep::Name(name) => text(name),
        PathStep::Index(index) => format!("#{index};"),
    });
    let steps: String = steps.collect();

    if field.from == RecordPart::Payload && field.rules == FieldRules::default() {
        return format!("[{steps}]");
    }
    format!(
        "[{steps}] of {} reading {} {}",
        field.from.name(),
        field.rules.reading.name(),
        text(&field.rules.settings())
    )
}

/// The type of a key field, where it affects the key.
fn key_type(field: &FieldPlan) -> String {
    // A declared type only affects keys if the source has the setting `reading: 2`.
    let is_type_ignored = field.rules.reading == ReadingVersion::One || field.kind.is_none();
    match field.scale() {
        // An encoded number always depends on its scale.
        Some(scale) if field.rules.encoding.is_some() => format!(" scale {scale};"),
        _ if is_type_ignored => String::new(),
        Some(_) => " number".to_owned(),
        None => " text".to_owned(),
    }
}

fn items(items: MeasureType) -> String {
    match items {
        MeasureType::Numbers(NumericDomain::Int) => "int".to_owned(),
        MeasureType::Numbers(NumericDomain::Decimal(scale)) => format!("decimal({scale})"),
        MeasureType::WideDecimals(scale) => format!("decimal(38, {scale})"),
        MeasureType::Bools => "bool".to_owned(),
        MeasureType::Texts => "text".to_owned(),
        MeasureType::Records => "record".to_owned(),
    }
}

fn condition(filter: Option<&Expression>, fields: &FieldResolver<'_>) -> String {
    filter.map_or_else(|| "true".to_owned(), |filter| expression_text(filter, fields))
}

fn expression_text(expression: &Expression, fields: &FieldResolver<'_>) -> String {
    // A wide (38-digit) field has the type of a narrow one in expressions, but more of its values are valid.
    let width = |slot| if fields.field(slot).is_some_and(FieldPlan::is_wide) { " wide" } else { "" };
    canonical(expression, &|slot| path(slot, fields) + width(slot))
}
