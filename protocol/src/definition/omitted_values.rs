//! Warnings about large values that PostgreSQL omits from an update because they did not change.
//!
//! Debezium usually sends a placeholder instead, which the loader replaces with the previous value. In the cases
//! here, the record looks like real data or has no previous value, so the database or the connector must be configured.
//! The warnings name the topic, so that `apply` repeats them when a source moves to another one.

use super::warnings::declared_sources;
use crate::plan::{FieldKind, FieldPlan, PathStep, Plan, RecordPart, SourcePlan};

/// The sources and tables that read the changes of rows from a topic.
pub(super) fn row_topics(plan: &Plan) -> impl Iterator<Item = &SourcePlan> {
    declared_sources(plan).filter(|source| source.has_row_topic())
}

/// Whether the paths show that Debezium writes the topic. Flattened records may look like those of any other producer.
pub(super) fn reads_debezium_fields(source: &SourcePlan) -> bool {
    source.extracted_fields().any(|field| {
        let is_in_envelope =
            field.before_image().is_some_and(|image| image.last().and_then(PathStep::name) == Some("before"));
        is_in_envelope || matches!(field.path.last().and_then(PathStep::name), Some("__op" | "__deleted"))
    })
}

/// Warns about each array, because Debezium has no placeholder for most item types, and sends null instead. The type of
/// a field does not reveal that of its column: `integer[]` has a placeholder, and `smallint[]` has none.
pub(super) fn omitted_arrays(source: &SourcePlan) -> impl Iterator<Item = String> {
    payload_fields(source).filter_map(array_path).map(|path| {
        format!(
            "topic `{}`: if Debezium reads `{}` from a PostgreSQL array, make sure that the database table has REPLICA IDENTITY FULL, and take a new snapshot after you set it; otherwise, an update that leaves a large array unchanged may replace it with null",
            source.topic, PathStep::join(path)
        )
    })
}

/// Warns about each event source that reads columns which may be large from Debezium's records. An event has no previous
/// version that could supply an omitted value.
pub(super) fn omitted_from_events(plan: &Plan) -> impl Iterator<Item = String> {
    let is_at_risk = |source: &&SourcePlan| {
        !source.has_table_log() && reads_debezium_fields(source) && payload_fields(source).any(may_be_large)
    };
    declared_sources(plan).filter(is_at_risk).map(|source| {
        format!(
            "topic `{}`: if Debezium writes this topic from PostgreSQL, make sure that the database table has REPLICA IDENTITY FULL; otherwise, source `{}` reads a placeholder or null for each large value that an update leaves unchanged",
            source.topic, source.name
        )
    })
}

/// Warns if a custom placeholder could go unnoticed. A placeholder is text, so it is reported as an invalid value in a
/// column that is read as a number or a time.
pub(super) fn custom_placeholder(source: &SourcePlan) -> Option<String> {
    payload_fields(source).any(may_be_large).then(|| {
        format!(
            "topic `{}`: if Debezium writes this topic from PostgreSQL, leave the connector's `unavailable.value.placeholder` at its default; any other placeholder is read as data",
            source.topic
        )
    })
}

/// Whether the field may read a column of a type whose values can be large.
fn may_be_large(field: &FieldPlan) -> bool {
    let is_text = matches!(field.kind, None | Some(FieldKind::Text));
    is_text || field.rules.encoding.is_some() || is_inside_column(field) || array_path(field).is_some()
}

/// Whether the field reads only a part of its column, such as a member of a `jsonb` value.
fn is_inside_column(field: &FieldPlan) -> bool {
    let is_envelope = |step: &&PathStep| matches!(step.name(), Some("payload" | "after"));
    field.path.iter().skip_while(is_envelope).count() > 1
}

/// The path of the array that the field reads, as a whole or by index.
fn array_path(field: &FieldPlan) -> Option<&[PathStep]> {
    let first_index = field.path.iter().position(|step| matches!(step, PathStep::Index(_)));
    let is_list = matches!(field.kind, Some(FieldKind::List(_) | FieldKind::Vector(_)));
    first_index.map(|index| &field.path[..index]).or(is_list.then_some(&field.path))
}

fn payload_fields(source: &SourcePlan) -> impl Iterator<Item = &FieldPlan> {
    source.extracted_fields().filter(|field| field.from == RecordPart::Payload)
}
