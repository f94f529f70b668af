//! Reads all fields of events as typed columns, for a spine that has a row for each event. The columns give the keys
//! and request values that a push of the event would use (`pushed`).

use featuregrid_protocol::expression::{Expression, ResultType, ValueType};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{JoinKey, Plan, ReadableView, RecordPart, SourcePlan};
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::value::Value;

use super::{CompiledKeyPart, ProjectionInput, encode_key};
use crate::decode::fault::FieldFaults;
use crate::decode::typed::{RecordCells, RequiredCells};
use crate::decode::{DecodedField, ParsedRecord};
use crate::expression::{CompiledExpression, ExpressionCell, ExpressionInputs};

#[derive(Clone, Debug)]
pub struct EventColumn {
    pub name: String,
    pub of: ValueType,
    /// Whether a join key has this name.
    pub is_key: bool,
    /// How many values did not have the type, and were read as null.
    pub invalid: u64,
    origin: ColumnOrigin,
    key: Option<CompiledKeyPart>,
}

#[derive(Clone, Debug)]
enum ColumnOrigin {
    Typed(RequiredCells, CompiledExpression),
    /// The slot of a field that has no type, and so is text.
    Untyped(usize),
}

#[derive(Clone, Debug)]
pub struct EventColumns {
    pub columns: Vec<EventColumn>,
    inputs: ExpressionInputs,
}

impl EventColumns {
    /// The columns are the declared fields, followed by the computed ones.
    #[must_use]
    pub fn new(plan: &Plan, id: SourceId) -> Self {
        let source = &plan.sources[id];
        let mut all = Self { columns: Vec::new(), inputs: ExpressionInputs::default() };
        for (slot, field) in source.fields.iter().enumerate().filter(|(_, field)| field.from != RecordPart::Lookups) {
            // A field without a type is read as the request value of its name.
            let mut requested = plan.reads().readable_views().flat_map(ReadableView::request);
            let requested =
                requested.find(|value| value.name == field.name && ResultType::from(value.kind).is_scalar());
            match field.kind.or(requested.map(|value| value.kind)) {
                Some(kind) => all.add_typed(&field.name, &Expression::input(slot, kind.into())),
                None => all.add(&field.name, ValueType::Text, ColumnOrigin::Untyped(slot)),
            }
        }
        for (name, expression) in &plan.sources[plan.sources.root_source(id)].push.computed_fields {
            all.add_typed(name, expression);
        }

        for named in source.past.keys.declared.iter().filter(|key| key.lookup.is_none()) {
            // Only a derived source has further keys, which it computes from its lookups.
            if let JoinKey::Computed(expression) = &named.value
                && all.columns.iter().all(|column| column.name != named.join_key)
            {
                all.add_typed(&named.join_key, expression);
            }
            for column in all.columns.iter_mut().filter(|column| column.name == named.join_key) {
                column.is_key = true;
                column.key = Some(CompiledKeyPart::new(&named.value, &mut all.inputs));
            }
        }
        all
    }

    fn add_typed(&mut self, name: &str, expression: &Expression) {
        let needs = RequiredCells::of(expression, &mut self.inputs);
        let program = CompiledExpression::new(expression, &mut self.inputs);
        self.add(name, expression.of, ColumnOrigin::Typed(needs, program));
    }

    fn add(&mut self, name: &str, of: ValueType, origin: ColumnOrigin) {
        self.columns.push(EventColumn { name: name.to_owned(), of, is_key: false, invalid: 0, origin, key: None });
    }

    /// Replaces `values` by the typed value of each column.
    pub(crate) fn read_values(&mut self, source: &SourcePlan, event: &ParsedRecord<'_>, values: &mut Vec<Value>) {
        let input = input(source, event);
        let mut faults = FieldFaults::default();
        let mut cells = RecordCells::new(&self.inputs, &mut faults);
        values.clear();
        for column in &mut self.columns {
            let value = match &column.origin {
                ColumnOrigin::Untyped(slot) => as_text(&event.fields[*slot]),
                ColumnOrigin::Typed(needs, program) => {
                    // A field of the wrong type becomes a bad cell, which `coalesce` may still replace.
                    let _ = cells.load(needs, &self.inputs, &input);
                    program.run(&cells.row(&input), |cell| match cell {
                        ExpressionCell::Bad => None,
                        cell => Some(cell.to_value(column.of)),
                    })
                }
            };
            column.invalid += u64::from(value.is_none() && !column.is_key);
            values.push(value.unwrap_or(Value::Null));
        }
    }

    /// Replaces the values of the join keys by their texts, because a typed value may be rounded or invalid.
    pub(crate) fn read_keys(&self, source: &SourcePlan, event: &ParsedRecord<'_>, values: &mut [Value]) {
        let input = input(source, event);
        let mut faults = FieldFaults::default();
        let mut cells = RecordCells::new(&self.inputs, &mut faults);
        let mut encoded = Vec::new();
        for (column, value) in self.columns.iter().zip(values) {
            let Some(part) = &column.key else { continue };
            let is_valid =
                encode_key(std::slice::from_ref(part), &self.inputs, &mut cells, &input, &mut encoded).is_ok();
            let text = if is_valid { key::parts(&encoded).pop() } else { None };
            *value = text.map_or(Value::Null, |text| Value::Text(text.into()));
        }
    }
}

fn input<'a>(source: &'a SourcePlan, event: &ParsedRecord<'a>) -> ProjectionInput<'a> {
    // The place does not affect the values.
    ProjectionInput::new(source, event.fields, event.event_time.unwrap_or_default(), RowPlace::of(0))
}

/// `None` if the value has no text.
fn as_text(field: &DecodedField<'_>) -> Option<Value> {
    let text = match field {
        DecodedField::Missing | DecodedField::Null => return Some(Value::Null),
        DecodedField::Bool(truth) => truth.to_string().into(),
        DecodedField::Composite(json) if !json.is_empty() => json.clone(),
        other => other.text()?,
    };
    Some(Value::Text(text.into()))
}
