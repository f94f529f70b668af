//! Reads a list-valued field of a table. Each item is converted like a scalar field of the item type.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::limits::TABLE_TEXT_BYTES_MAX;
use featuregrid_protocol::number::ParsedNumber;
use featuregrid_protocol::plan::{FieldSlot, ListType};
use featuregrid_protocol::request::RawRequestValue;
use featuregrid_protocol::value::Value;
use serde_json::value::RawValue;

use super::ProjectionInput;
use crate::decode::fault::FaultKind;
use crate::decode::field::DecodedField;
use crate::decode::rounding::RoundingTally;
use crate::decode::typed::by_rules;

/// Parses the event's field at index `slot` as a JSON list. `FaultKind::List` has `None` if the field is not a list,
/// and the length if the list is too long.
pub(super) fn read(
    slot: FieldSlot,
    list_type: ListType,
    event: &ProjectionInput<'_>,
    rounding: &mut RoundingTally,
) -> Result<Value, FaultKind> {
    let (DecodedField::Composite(json) | DecodedField::Text(json)) = &event.fields[slot] else {
        return Err(FaultKind::List(None));
    };
    let items: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| FaultKind::List(None))?;
    if items.len() > list_type.max.into() {
        return Err(FaultKind::List(Some(items.len() as u32)));
    }

    let field = &event.source.fields[slot];
    // Returns `None` for an invalid item.
    let mut convert = |item: DecodedField<'_>| {
        if !field.rules.nulls.is_empty() && item.is_listed_as_null(field) {
            return Some(Value::Null);
        }
        match (&item, list_type.item.domain()) {
            (DecodedField::Text(text) | DecodedField::Number(text), _) if text.len() > TABLE_TEXT_BYTES_MAX => None,
            (DecodedField::Text(text), _) if list_type.item == ValueType::Text => Some(Value::Text((**text).into())),
            // Only numeric types have a domain. A decimal is stored without its point: 1.50 at scale 2 is 150.
            (_, Some(domain)) if let ParsedNumber::Unscaled(unscaled) = item.number(domain) => {
                rounding.count(slot, unscaled.into(), || item.digits_beyond(domain.scale()));
                Some(Value::Int(unscaled.into()))
            }
            // Every other item is converted by the field's rules.
            _ => by_rules(&item, list_type.item, &field.rules, event.source.level)
                .map(|cell| cell.to_value(list_type.item)),
        }
    };

    let values = (0..).zip(items).map(|(at, item)| convert(decoded(item)).ok_or(FaultKind::ListItem(at)));
    values.collect::<Result<_, _>>().map(Value::List)
}

fn decoded(item: &RawValue) -> DecodedField<'_> {
    match RawRequestValue::of_json(item) {
        RawRequestValue::Null => DecodedField::Null,
        RawRequestValue::Bool(truth) => DecodedField::Bool(truth),
        RawRequestValue::Number(digits) => DecodedField::Number(digits),
        RawRequestValue::Text(text) => DecodedField::Text(text),
        _ => DecodedField::COMPOSITE,
    }
}
