//! Warnings about large values that PostgreSQL omits from an update because they did not change.
//!
//! Debezium usually sends a placeholder instead, which the loader replaces with the previous value. In the two cases
//! here, the record looks exactly like real data, so the only remedy is to configure the database or the connector.
//! The warnings name the topic, so that `apply` repeats them when a source moves to another one.

use crate::expression::ValueType;
use crate::number::NumericDomain;
use crate::plan::{FieldKind, FieldPlan, PathStep, Plan, RecordPart, SourcePlan};

/// The sources and tables that read the changes of rows from a topic.
pub(super) fn row_topics(plan: &Plan) -> impl Iterator<Item = &SourcePlan> {
    plan.sources.iter().filter(|source| source.has_row_topic() && !source.has_ended())
}

/// Whether the paths show that Debezium writes the topic. Flattened records may look like those of any other producer.
pub(super) fn reads_debezium_fields(source: &SourcePlan) -> bool {
    source.extracted_fields().any(|field| {
        let is_in_envelope =
            field.before_image().is_some_and(|image| image.last().and_then(PathStep::name) == Some("before"));
        is_in_envelope || matches!(field.path.last().and_then(PathStep::name), Some("__op" | "__deleted"))
    })
}

/// Warns about each array for which Debezium has no placeholder, and sends null instead.
pub(super) fn omitted_arrays(source: &SourcePlan) -> impl Iterator<Item = String> {
    let lacks_placeholder = |field: &&FieldPlan| match field.kind {
        Some(FieldKind::Vector(_)) => true,
        Some(FieldKind::List(list)) => !matches!(list.item, ValueType::Int | ValueType::Text),
        Some(FieldKind::Text | FieldKind::Number(NumericDomain::Int)) => false,
        _ => is_array_item(field),
    };
    payload_fields(source).filter(lacks_placeholder).map(|field| {
        format!(
            "topic `{}`: if Debezium reads `{}` from a PostgreSQL array such as `real[]`, make sure that the database table has REPLICA IDENTITY FULL; otherwise, Debezium sends null whenever an update leaves a large array unchanged",
            source.topic, PathStep::join(&field.path)
        )
    })
}

/// Warns if a custom placeholder could go unnoticed. A placeholder is text, so it is reported as an invalid value in a
/// column that is read as a number or a time.
pub(super) fn custom_placeholder(source: &SourcePlan) -> Option<String> {
    let accepts_placeholder = |field: &FieldPlan| {
        let is_text_or_list = matches!(field.kind, None | Some(FieldKind::Text | FieldKind::List(_)));
        is_text_or_list || field.rules.encoding.is_some() || is_inside_column(field) || is_array_item(field)
    };
    payload_fields(source).any(accepts_placeholder).then(|| {
        format!(
            "topic `{}`: if Debezium writes this topic from PostgreSQL, leave the connector's `unavailable.value.placeholder` at its default; any other placeholder is read as data",
            source.topic
        )
    })
}

/// Whether the field reads only a part of its column, such as a member of a `jsonb` value.
fn is_inside_column(field: &FieldPlan) -> bool {
    let is_envelope = |step: &&PathStep| matches!(step.name(), Some("payload" | "after"));
    field.path.iter().skip_while(is_envelope).count() > 1
}

fn is_array_item(field: &FieldPlan) -> bool {
    field.path.iter().any(|step| matches!(step, PathStep::Index(_)))
}

fn payload_fields(source: &SourcePlan) -> impl Iterator<Item = &FieldPlan> {
    source.extracted_fields().filter(|field| field.from == RecordPart::Payload)
}
