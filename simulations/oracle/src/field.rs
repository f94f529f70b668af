//! Typed access to the declared fields of a decoded record, for expressions and keys.

use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::expression::{Expression, SplitLimit, ValueType};
use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{ErrorPolicy, FieldPlan, FieldSlot, ReadingVersion, RecordPart, SourcePlan};
use featuregrid_protocol::time::Timestamp;

use crate::expression::{ReferenceScope, ReferenceValue};
use crate::json::ReferenceJson;
use crate::number::{self, ReferenceNumber};
use crate::{lenient, timestamp};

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
        Self { source, values: source.fields.iter().map(|field| lenient::find(json, field)).collect() }
    }

    fn value(&self, slot: FieldSlot) -> &ReferenceJson<'a> {
        self.values.get(slot).unwrap_or(&ReferenceJson::Null)
    }

    fn text(&self, slot: FieldSlot) -> Result<Option<&str>, ReferenceTypeError> {
        match self.value(slot) {
            ReferenceJson::Null => Ok(None),
            ReferenceJson::Text(text) => Ok(Some(text)),
            ReferenceJson::Number(text) if self.is_lenient() && text != lenient::NAN => Ok(Some(text)),
            ReferenceJson::Bool(truth) if self.is_lenient() => Ok(Some(if *truth { "true" } else { "false" })),
            _ => Err(ReferenceTypeError),
        }
    }

    fn bool(&self, slot: FieldSlot) -> Result<Option<bool>, ReferenceTypeError> {
        match self.value(slot) {
            ReferenceJson::Null => Ok(None),
            ReferenceJson::Bool(bool) => Ok(Some(*bool)),
            ReferenceJson::Number(text) | ReferenceJson::Text(text) if self.is_lenient() => {
                match lenient::shortest(text).to_lowercase().as_str() {
                    "1" | "t" | "true" | "yes" | "on" => Ok(Some(true)),
                    "0" | "f" | "false" | "no" | "off" => Ok(Some(false)),
                    _ => Err(ReferenceTypeError),
                }
            }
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

    /// One part of a key: text, or a number in the spelling of the source.
    pub(crate) fn key_part(&self, slot: FieldSlot) -> Result<Option<String>, ReferenceTypeError> {
        let field = &self.source.fields[slot];
        let ReferenceJson::Text(text) = self.value(slot) else { return spelled(self.value(slot), field) };
        if !self.is_lenient() {
            return Ok(Some(text.to_string()));
        }
        let shortest = lenient::shortest(text);
        let is_whole_float = text.ends_with('0') && text.trim_end_matches('0') == format!("{shortest}.");
        Ok(match field.scale() {
            Some(_) => (!text.is_empty()).then_some(shortest),
            None => Some(if field.kind.is_none() && is_whole_float { shortest } else { text.to_string() }),
        })
    }

    /// Whether the field with the name of the join key has its value. Computed fields are not covered.
    pub(crate) fn has_key(&self, key: &ErasureKey) -> bool {
        let slot = self.source.fields.iter().position(|field| field.name == key.join_key);
        slot.and_then(|slot| self.key_part(slot).ok()?).is_some_and(|part| part == key.value)
    }

    fn split_limit(&self) -> SplitLimit {
        SplitLimit::of_events(self.source.level)
    }

    fn is_lenient(&self) -> bool {
        self.source.reading == ReadingVersion::Two
    }

    /// Like [`Self::evaluate`], but a wrong type is a bad value in fields with `on_error: ignore`.
    pub(crate) fn evaluate_ignoring(
        &self,
        expression: &Expression,
        event_time: Timestamp,
    ) -> Result<ReferenceValue, ReferenceTypeError> {
        for (slot, of) in expression.inputs() {
            if self.source.fields[slot].rules.on_error == ErrorPolicy::Reject {
                self.typed(slot, of)?;
            }
        }
        let input = |slot, of| self.typed(slot, of).unwrap_or(ReferenceValue::Bad);
        Ok(ReferenceScope::new(&input, event_time).with_split_limit(self.split_limit()).evaluate(expression))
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
        Ok(ReferenceScope::new(&input, event_time).with_split_limit(self.split_limit()).evaluate(expression))
    }

    /// A field's value as type `of`; [`ReferenceValue::Null`] if it is missing.
    fn typed(&self, slot: FieldSlot, of: ValueType) -> Result<ReferenceValue, ReferenceTypeError> {
        let value = match (of, of.domain()) {
            _ if self.is_lenient() && of != ValueType::Text && *self.value(slot) == ReferenceJson::Text("".into()) => {
                None
            }
            (_, Some(domain)) => self.number(slot, domain)?.map(|number| match number {
                ReferenceNumber::Unscaled(unscaled) => ReferenceValue::Number(unscaled),
                ReferenceNumber::Bad | ReferenceNumber::Malformed => ReferenceValue::Bad,
            }),
            (ValueType::Bool, _) => self.bool(slot)?.map(ReferenceValue::Bool),
            (ValueType::Timestamp, _) => match self.value(slot) {
                ReferenceJson::Null => None,
                value => Some(ReferenceValue::Timestamp(
                    timestamp::by_rules(value, &self.source.fields[slot].rules, false).ok_or(ReferenceTypeError)?,
                )),
            },
            _ => self.text(slot)?.map(|text| ReferenceValue::Text(text.to_owned())),
        };
        Ok(value.unwrap_or(ReferenceValue::Null))
    }
}

pub(crate) fn is_supported(field: &FieldPlan) -> bool {
    let rules = &field.rules;
    field.from == RecordPart::Payload && rules.zone.is_none() && rules.pattern.is_none() && rules.encoding.is_none()
}

/// The id of an event, if it has one.
pub(crate) fn id(event: &ReferenceJson<'_>, field: &FieldPlan) -> Result<Option<String>, ReferenceTypeError> {
    match spelled(&lenient::find(event, field), field) {
        Ok(Some(id)) if id.is_empty() && field.rules.reading == ReadingVersion::Two => Ok(None),
        Err(_) if field.rules.on_error == ErrorPolicy::Ignore => Ok(None),
        id => id,
    }
}

/// A value as the text of a key or id.
fn spelled(json: &ReferenceJson<'_>, field: &FieldPlan) -> Result<Option<String>, ReferenceTypeError> {
    match (json, field.rules.reading) {
        (ReferenceJson::Null, _) => Ok(None),
        (ReferenceJson::Text(text), _) | (ReferenceJson::Number(text), ReadingVersion::One) => {
            Ok(Some(text.to_string()))
        }
        (ReferenceJson::Number(text), _) if text != lenient::NAN => Ok(Some(lenient::shortest(text))),
        (ReferenceJson::Bool(truth), ReadingVersion::Two) => Ok(Some(truth.to_string())),
        _ => Err(ReferenceTypeError),
    }
}
