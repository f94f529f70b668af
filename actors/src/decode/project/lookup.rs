//! Computes the arguments of a lookup, which is the read of a table or view that enriches one event of a derived
//! source. The key and the request values are computed from the event's fields, by the same rules as in views.
//!
//! A *request value* is a parameter that the looked-up view expects from its reader.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::{FieldKind, LookupPlan, RequestValue, SourcePlan};
use featuregrid_protocol::request::{TypedRequestColumns, TypedRequestValue};
use featuregrid_protocol::row::RowPlace;
use featuregrid_protocol::time::Timestamp;

use super::{CompiledKeyPart, ProjectionInput, encode_key};
use crate::decode::DecodedField;
use crate::decode::fault::FieldFaults;
use crate::decode::typed::{RecordCells, RequiredCells};
use crate::expression::{CompiledExpression, ExpressionInputs};

pub(crate) struct LookupArguments {
    inputs: ExpressionInputs,
    key: Vec<CompiledKeyPart>,
    /// One for each request value of the view; `None` if the lookup does not need it.
    request: Vec<Option<CompiledRequestValue>>,
}

struct CompiledRequestValue {
    needs: RequiredCells,
    program: CompiledExpression,
    /// The type that the expression produces.
    of: ValueType,
    /// The type that the view declares for the parameter.
    declared: FieldKind,
}

impl LookupArguments {
    pub(crate) fn new(lookup: &LookupPlan, declared: &[RequestValue]) -> Self {
        let mut inputs = ExpressionInputs::default();
        let key = lookup.key.iter().map(|part| CompiledKeyPart::new(part, &mut inputs)).collect();
        let request = declared.iter().map(|parameter| {
            let value = lookup.request.get(&parameter.name)?;
            Some(CompiledRequestValue {
                needs: RequiredCells::of(value, &mut inputs),
                program: CompiledExpression::new(value, &mut inputs),
                of: value.of,
                declared: parameter.kind,
            })
        });
        Self { request: request.collect(), key, inputs }
    }

    /// Returns the key as `source` spells it, and the request values. Returns `None` if the key is null or has the
    /// wrong type.
    pub(crate) fn of_event(
        &self,
        source: &SourcePlan,
        fields: &[DecodedField<'_>],
        ts: Timestamp,
    ) -> Option<(Vec<u8>, TypedRequestColumns)> {
        // The place and the id do not affect the arguments.
        let event = &ProjectionInput::new(source, fields, ts, RowPlace::of(0));
        let mut faults = FieldFaults::default();
        // A cell is a field of the event, converted to the type in which an expression reads it.
        let mut cells = RecordCells::new(&self.inputs, &mut faults);

        let mut key = Vec::new();
        encode_key(&self.key, &self.inputs, &mut cells, event, &mut key).ok()?;

        let mut evaluate = |value: &CompiledRequestValue| {
            cells.load(&value.needs, &self.inputs, event).ok()?;
            let computed = value.program.run(&cells.row(event), |cell| cell.to_value(value.of));
            TypedRequestValue::read(&(&computed).into(), value.declared)
        };
        // A request value that is not needed, or cannot be computed, is null.
        let request = self.request.iter().map(|value| value.as_ref().and_then(&mut evaluate).unwrap_or_default());
        Some((key, TypedRequestColumns::of_one(request.collect())))
    }
}
