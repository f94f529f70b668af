//! Typed access to the declared fields of a decoded record, for expressions and keys.

use featuregrid_protocol::expression::{Expression, ValueType};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{FieldSlot, SourcePlan};
use featuregrid_protocol::time::Timestamp;

use crate::expression::{Value, evaluate};
use crate::instant;
use crate::json::Json;
use crate::number::{self, Number};

/// A field's value does not match its declared type. Views that use the field reject the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WrongType;

/// The declared fields of one record, by slot.
#[derive(Debug)]
pub(crate) struct Fields<'a>(Vec<Json<'a>>);

impl<'a> Fields<'a> {
    pub(crate) fn new(source: &SourcePlan, json: &Json<'a>) -> Self {
        Self(source.fields.iter().map(|field| json.at(&field.path)).collect())
    }

    fn value(&self, slot: FieldSlot) -> &Json<'a> {
        self.0.get(slot).unwrap_or(&Json::Null)
    }

    fn text(&self, slot: FieldSlot) -> Result<Option<&str>, WrongType> {
        match self.value(slot) {
            Json::Null => Ok(None),
            Json::Text(text) => Ok(Some(text)),
            _ => Err(WrongType),
        }
    }

    fn bool(&self, slot: FieldSlot) -> Result<Option<bool>, WrongType> {
        match self.value(slot) {
            Json::Null => Ok(None),
            Json::Bool(bool) => Ok(Some(*bool)),
            _ => Err(WrongType),
        }
    }

    /// The number of a field: missing, unscaled, or bad; never [`Number::Nonsense`].
    pub(crate) fn number(&self, slot: FieldSlot, domain: NumericDomain) -> Result<Option<Number>, WrongType> {
        let read = match self.value(slot) {
            Json::Null => return Ok(None),
            Json::Number(text) => number::read(text, domain.scale()),
            Json::Text(text) => number::read(text, domain.scale()),
            _ => return Err(WrongType),
        };
        if read == Number::Nonsense { Err(WrongType) } else { Ok(Some(read)) }
    }

    /// One part of a key: text, or a number verbatim.
    pub(crate) fn key_part(&self, slot: FieldSlot) -> Result<Option<&str>, WrongType> {
        match self.value(slot) {
            Json::Number(text) => Ok(Some(text)),
            _ => self.text(slot),
        }
    }

    /// Evaluates an expression. All its fields are type-checked first, so the order of evaluation does not matter.
    pub(crate) fn evaluate(&self, expression: &Expression, event_time: Timestamp) -> Result<Value, WrongType> {
        for (slot, of) in expression.inputs() {
            self.typed(slot, of)?;
        }
        let input = |slot, of| self.typed(slot, of).unwrap_or(Value::Null);
        Ok(evaluate(expression, &input, event_time))
    }

    /// A field's value as type `of`; [`Value::Null`] if it is missing.
    fn typed(&self, slot: FieldSlot, of: ValueType) -> Result<Value, WrongType> {
        let value = match (of, of.domain()) {
            (_, Some(domain)) => self.number(slot, domain)?.map(|number| match number {
                Number::Unscaled(unscaled) => Value::Number(unscaled.into()),
                Number::Bad | Number::Nonsense => Value::Bad,
            }),
            (ValueType::Bool, _) => self.bool(slot)?.map(Value::Bool),
            (ValueType::Timestamp, _) => match self.value(slot) {
                Json::Null => None,
                value => Some(Value::Timestamp(instant::read(value).ok_or(WrongType)?)),
            },
            _ => self.text(slot)?.map(|text| Value::Text(text.to_owned())),
        };
        Ok(value.unwrap_or(Value::Null))
    }
}

/// The event id, if any: text, or a number verbatim.
pub(crate) fn id(json: &Json<'_>) -> Result<Option<String>, WrongType> {
    match json {
        Json::Null => Ok(None),
        Json::Text(text) => Ok(Some(text.to_string())),
        Json::Number(text) => Ok(Some(text.to_string())),
        _ => Err(WrongType),
    }
}
