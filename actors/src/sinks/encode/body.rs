//! Fills the `body` of an HTTP sink with the values of a record.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{BodyTemplate, BodyValue, SinkPlan, SlotIndex};
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::value::Value;

use super::{json, with_row};
use crate::expression::{CompiledExpression, ExpressionCell, ExpressionInputs, ExpressionRow};

#[derive(Debug)]
pub struct BodyEncoder {
    template: BodyTemplate<CompiledValue>,
    inputs: ExpressionInputs,
}

#[derive(Debug)]
enum CompiledValue {
    /// A value of the record, copied unchanged.
    Slot(SlotIndex),
    /// An expression over the record's values, and the type of its result.
    Computed(CompiledExpression, ValueType),
}

impl BodyEncoder {
    pub fn new(body: &BodyTemplate) -> Self {
        let mut inputs = ExpressionInputs::default();
        let template = body.map(&mut |value| {
            BodyTemplate::Value(match value {
                BodyValue::Slot(slot) => CompiledValue::Slot(*slot),
                BodyValue::Computed(expression) => {
                    CompiledValue::Computed(CompiledExpression::new(expression, &mut inputs), expression.of)
                }
            })
        });
        Self { template, inputs }
    }

    pub fn encode(&self, sink: &SinkPlan, record: &SinkRecord) -> Vec<u8> {
        let mut out = Vec::new();
        with_row(sink, record, &self.inputs, |row| {
            write(&self.template, &mut out, &|leaf, out| match leaf {
                CompiledValue::Slot(slot) => json::write_value(sink.slots[*slot].of, &record.values[*slot], out),
                CompiledValue::Computed(code, of) => json::write_value(ResultType::Scalar(*of), &run(code, row), out),
            });
        });
        out
    }
}

/// Writes a part of the template as JSON. `leaf` writes each value in it.
fn write(part: &BodyTemplate<CompiledValue>, out: &mut Vec<u8>, leaf: &impl Fn(&CompiledValue, &mut Vec<u8>)) {
    match part {
        BodyTemplate::Null => out.extend(b"null"),
        BodyTemplate::Value(value) => leaf(value, out),
        BodyTemplate::List(items) => {
            out.push(b'[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                write(item, out, leaf);
            }
            out.push(b']');
        }
        BodyTemplate::Map(members) => {
            out.push(b'{');
            for (at, (name, member)) in members.iter().enumerate() {
                if at > 0 {
                    out.push(b',');
                }
                let _ = serde_json::to_writer(&mut *out, name);
                out.push(b':');
                write(member, out, leaf);
            }
            out.push(b'}');
        }
    }
}

/// Evaluates an expression. Decimals and timestamps are returned as integers, as the slots of a record store them.
fn run(code: &CompiledExpression, row: &ExpressionRow<'_>) -> Value {
    code.run(row, |cell| match cell {
        ExpressionCell::Null | ExpressionCell::Bad | ExpressionCell::Collection(_) => Value::Null,
        ExpressionCell::Bool(truth) => Value::Bool(truth),
        ExpressionCell::Number(unscaled) => Value::Int(unscaled),
        ExpressionCell::Float(float) => Value::Float(float),
        ExpressionCell::Text(text) => Value::Text(text.into()),
        ExpressionCell::Timestamp(time) => Value::Int(time.0.into()),
    })
}
