//! Builds a valid test record, and the key of its entity, from the definition of a source.

use featuregrid_protocol::plan::{FieldKind, FieldPlan, JoinKey, PathStep, SourcePlan, ViewPlan};
use featuregrid_protocol::time::Timestamp;
use serde_json::{Map, Value, json};

/// The value of all text fields, and thus the entity's key.
const NAME: &str = "selftest";

/// A record with a placeholder of the right type in each field. A view's `where` may still filter it out.
pub(super) fn record(source: &SourcePlan, now: Timestamp) -> Value {
    let mut record = Value::Object(Map::new());
    for field in &source.fields {
        put(&mut record, &field.path, value(field, now));
    }
    if let Some(id) = &source.event_id {
        put(&mut record, &id.path, json!(format!("{NAME}-{}", now.0)));
    }
    put(&mut record, &source.event_timestamp.path, json!(now.to_string()));
    record
}

/// The parts of the key that such a record has in a view.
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

fn value(field: &FieldPlan, now: Timestamp) -> Value {
    match field.kind {
        None | Some(FieldKind::Text) => json!(NAME),
        Some(FieldKind::Bool) => json!(true),
        Some(FieldKind::Number(_) | FieldKind::WideDecimal(_)) => json!(1),
        Some(FieldKind::Timestamp) => json!(now.to_string()),
    }
}

/// Sets the value at a path (outermost name first), creating objects as needed.
fn put(record: &mut Value, path: &[PathStep], value: Value) {
    let mut place = record;
    for name in path.iter().filter_map(PathStep::name) {
        if !place.is_object() {
            *place = Value::Object(Map::new());
        }
        place = &mut place[name];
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
        let text = include_str!("../../../../tests/accept/fraud.yaml");
        let plan = definition::compile(text, "fraud.yaml", None, ControlIndex::default()).unwrap();
        let source = &plan.sources[0];
        let view = &plan.views[0];
        let record = record(source, Timestamp(0));
        assert_eq!(record["payload"]["user_id"], "selftest");
        assert_eq!(record["payload"]["properties"]["amount"], 1);
        assert_eq!(record["metadata"]["timestamp"], Timestamp(0).to_string());
        assert_eq!(key_of(view, source), ["selftest"]);
    }
}
