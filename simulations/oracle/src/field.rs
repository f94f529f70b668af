//! Typed access to the declared fields of a decoded record, for expressions and keys.

use featuregrid_protocol::expression::{Expression, ValueType};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{FieldPlan, FieldRules, FieldSlot, RecordPart, SourcePlan};
use featuregrid_protocol::time::Timestamp;

use crate::expression::{ReferenceValue, evaluate};
use crate::json::ReferenceJson;
use crate::number::{self, ReferenceNumber};
use crate::timestamp;

/// A field's value does not match its declared type. Views that use the field reject the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReferenceTypeError;

/// The declared fields of one record, by slot.
#[derive(Debug)]
pub(crate) struct ReferenceFields<'a> {
    source: &'a SourcePlan,
    values: Vec<ReferenceJson<'a>>,
}

impl<'a> ReferenceFields<'a> {
    pub(crate) fn new(source: &'a SourcePlan, json: &ReferenceJson<'a>) -> Self {
        Self { source, values: source.fields.iter().map(|field| json.at(&field.path)).collect() }
    }

    fn value(&self, slot: FieldSlot) -> &ReferenceJson<'a> {
        self.values.get(slot).unwrap_or(&ReferenceJson::Null)
    }

    fn text(&self, slot: FieldSlot) -> Result<Option<&str>, ReferenceTypeError> {
        match self.value(slot) {
            ReferenceJson::Null => Ok(None),
            ReferenceJson::Text(text) => Ok(Some(text)),
            _ => Err(ReferenceTypeError),
        }
    }

    fn bool(&self, slot: FieldSlot) -> Result<Option<bool>, ReferenceTypeError> {
        match self.value(slot) {
            ReferenceJson::Null => Ok(None),
            ReferenceJson::Bool(bool) => Ok(Some(*bool)),
            _ => Err(ReferenceTypeError),
        }
    }

    /// The number of a field: missing, unscaled, or bad; never [`ReferenceNumber::Malformed`].
    pub(crate) fn number(
        &self,
        slot: FieldSlot,
        domain: NumericDomain,
    ) -> Result<Option<ReferenceNumber>, ReferenceTypeError> {
        let parse =
            if self.source.fields.get(slot).is_some_and(FieldPlan::is_wide) { number::read_wide } else { number::read };
        let read = match self.value(slot) {
            ReferenceJson::Null => return Ok(None),
            ReferenceJson::Number(text) => parse(text, domain.scale()),
            ReferenceJson::Text(text) => parse(text, domain.scale()),
            _ => return Err(ReferenceTypeError),
        };
        if read == ReferenceNumber::Malformed { Err(ReferenceTypeError) } else { Ok(Some(read)) }
    }

    /// One part of a key: text, or a number verbatim.
    pub(crate) fn key_part(&self, slot: FieldSlot) -> Result<Option<&str>, ReferenceTypeError> {
        match self.value(slot) {
            ReferenceJson::Number(text) => Ok(Some(text)),
            _ => self.text(slot),
        }
    }

    /// Evaluates an expression. All its fields are type-checked first, so the order of evaluation does not matter.
    pub(crate) fn evaluate(
        &self,
        expression: &Expression,
        event_time: Timestamp,
    ) -> Result<ReferenceValue, ReferenceTypeError> {
        for (slot, of) in expression.inputs() {
            self.typed(slot, of)?;
        }
        let input = |slot, of| self.typed(slot, of).unwrap_or(ReferenceValue::Null);
        Ok(evaluate(expression, &input, event_time))
    }

    /// A field's value as type `of`; [`ReferenceValue::Null`] if it is missing.
    fn typed(&self, slot: FieldSlot, of: ValueType) -> Result<ReferenceValue, ReferenceTypeError> {
        let value = match (of, of.domain()) {
            (_, Some(domain)) => self.number(slot, domain)?.map(|number| match number {
                ReferenceNumber::Unscaled(unscaled) => ReferenceValue::Number(unscaled),
                ReferenceNumber::Bad | ReferenceNumber::Malformed => ReferenceValue::Bad,
            }),
            (ValueType::Bool, _) => self.bool(slot)?.map(ReferenceValue::Bool),
            (ValueType::Timestamp, _) => match self.value(slot) {
                ReferenceJson::Null => None,
                value => Some(ReferenceValue::Timestamp(timestamp::read(value).ok_or(ReferenceTypeError)?)),
            },
            _ => self.text(slot)?.map(|text| ReferenceValue::Text(text.to_owned())),
        };
        Ok(value.unwrap_or(ReferenceValue::Null))
    }
}

pub(crate) fn is_supported(field: &FieldPlan) -> bool {
    let has_only_names = field.path.iter().all(|step| step.name().is_some());
    field.from == RecordPart::Payload && field.rules == FieldRules::default() && has_only_names
}

/// The event id, if any: text, or a number verbatim.
pub(crate) fn id(json: &ReferenceJson<'_>) -> Result<Option<String>, ReferenceTypeError> {
    match json {
        ReferenceJson::Null => Ok(None),
        ReferenceJson::Text(text) => Ok(Some(text.to_string())),
        ReferenceJson::Number(text) => Ok(Some(text.to_string())),
        _ => Err(ReferenceTypeError),
    }
}
