//! Builds a valid test record, and the key of its entity, from the definition of a source.

use featuregrid_protocol::plan::{
    FieldEncoding, FieldKind, FieldPlan, JoinKey, PathStep, RecordPart, SourcePlan, ViewPlan,
};
use featuregrid_protocol::schema::uuid_text;
use featuregrid_protocol::time::{Timestamp, civil};
use featuregrid_protocol::wire::v1::{Header, PushRequest};
use serde_json::{Map, Value, json};

/// The value of all text fields, and thus the entity's key.
const NAME: &str = "selftest";

/// A record with a placeholder of the right type in each field. A view's `where` may still filter it out.
pub(super) fn record(source: &SourcePlan, now: Timestamp) -> PushRequest {
    let mut payload = json!({});
    let mut key = Value::Null;
    let mut headers = json!({});

    let id = source.event_id.iter().map(|field| (field, json!(format!("{NAME}-{}", now.0))));
    let placeholder = |field| (field, value(field, now));
    for (field, value) in source.fields.iter().map(placeholder).chain(id).chain([placeholder(&source.event_timestamp)])
    {
        match field.from {
            RecordPart::Payload => put(&mut payload, &field.path, value),
            RecordPart::Key => put(&mut key, &field.path, value),
            RecordPart::Headers => put(&mut headers, &field.path, value),
            RecordPart::Record | RecordPart::Schema | RecordPart::Lookups => {}
        }
    }

    let bytes = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned).into_bytes();
    let headers = headers.as_object().into_iter().flatten();
    PushRequest {
        source: source.name.clone(),
        payload: bytes(&payload),
        key: (!key.is_null()).then(|| bytes(&key)),
        headers: headers.map(|(name, value)| Header { name: name.clone(), value: Some(bytes(value)) }).collect(),
        ..PushRequest::default()
    }
}

/// The key parts of the entity that the test record updates in `view`.
pub(super) fn key_of(view: &ViewPlan, source: &SourcePlan) -> Vec<String> {
    let part = |(_, key): &(String, JoinKey)| match key {
        JoinKey::Field(slot) => match source.fields.get(*slot).map(|field| value(field, Timestamp(0))) {
            Some(Value::String(text)) => text,
            Some(other) => other.to_string(),
            None => NAME.to_owned(),
        },
        JoinKey::Computed(_) => NAME.to_owned(),
    };
    view.keys.iter().map(part).collect()
}

/// A placeholder value of the field's type.
fn value(field: &FieldPlan, now: Timestamp) -> Value {
    match field.kind {
        Some(FieldKind::Text) if field.rules.encoding.is_some_and(FieldEncoding::is_uuid) => json!(uuid_text([0; 16])),
        None | Some(FieldKind::Text) => json!(NAME),
        Some(FieldKind::Bool) => json!(true),
        Some(FieldKind::Number(_) | FieldKind::WideDecimal(_) | FieldKind::Float) => json!(1),
        Some(FieldKind::List(_)) => json!([]),
        Some(FieldKind::Vector(dimension)) => json!(vec![1; dimension.into()]),
        Some(FieldKind::Timestamp) => {
            let zone = field.rules.zone.as_ref().map_or("UTC", |zone| zone.name());
            let by_pattern = field.rules.pattern.as_ref().and_then(|pattern| civil::format(now, pattern, zone));
            json!(by_pattern.unwrap_or_else(|| now.to_string()))
        }
    }
}

/// Sets the value at a path (outermost name first), creating objects and lists as needed.
fn put(record: &mut Value, path: &[PathStep], value: Value) {
    let mut place = record;
    for step in path {
        place = match step {
            PathStep::Name(name) => {
                if !place.is_object() {
                    *place = Value::Object(Map::new());
                }
                &mut place[name.as_str()]
            }
            PathStep::Index(index) => {
                let mut list = place.as_array().cloned().unwrap_or_default();
                let distance = index.unsigned_abs() as usize;
                list.resize(list.len().max(distance + 1), Value::Null);
                // A negative index counts from the end.
                let at = if *index < 0 { list.len() - distance } else { distance };
                *place = Value::Array(list);
                &mut place[at]
            }
        };
    }
    *place = value;
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    #[test]
    fn every_field_has_a_value_of_its_kind() {
        let text = include_str!("../../../../simulations/src/workload/w1.yaml");
        let plan = definition::compile(text, "fraud.yaml", None, ControlIndex::default()).unwrap();
        let source = &plan.sources[0];
        let view = &plan.views[0];
        let record: Value = serde_json::from_slice(&record(source, Timestamp(0)).payload).unwrap();
        assert_eq!(record["payload"]["user_id"], "selftest");
        assert_eq!(record["payload"]["properties"]["amount"], 1);
        assert_eq!(record["metadata"]["timestamp"], Timestamp(0).to_string());
        assert_eq!(key_of(view, source), ["selftest"]);
    }
}
