//! Packs several fields of an event into one text, so that they can be stored like any other text value. A sequence,
//! such as `last_n: [item, price]`, stores one such record for each event.
//!
//! Each field begins with a length character: code point 0 for null, and otherwise the number of following bytes plus
//! one. The bytes are a text, or the decimal digits of an unscaled number, a timestamp in microseconds, or a boolean (0
//! or 1). This is a stored format.
//!
//! For example, the fields `"ab"`, null and 7 are packed as `\x03ab`, `\x00` and `\x027`.

use super::Value;
use crate::expression::ValueType;
use crate::limits::{SEQUENCE_FIELDS_MAX, TEXT_BYTES_MAX};
use crate::mutations::{Mutation, enabled};
use crate::time::Timestamp;

pub const BYTES_MAX: usize = SEQUENCE_FIELDS_MAX * field_bytes_max(ValueType::Text);

/// The maximum size of a field with its length character, which needs two bytes of UTF-8 for the longest texts.
#[must_use]
pub const fn field_bytes_max(of: ValueType) -> usize {
    match of {
        ValueType::Text => 2 + TEXT_BYTES_MAX,
        ValueType::Bool => 2,
        _ => 1 + "-9223372036854775808".len(),
    }
}

/// Appends a field of at most [`TEXT_BYTES_MAX`] bytes.
pub fn push_field(record: &mut String, mut field: Option<&str>) {
    // A deliberate bug that only the simulator enables.
    if enabled(Mutation::Q2FieldsSeparated) {
        field = field.and_then(|text| text.split(',').next());
    }
    record.push(field.map_or(0, |text| text.len() as u8 + 1).into());
    record.extend(field);
}

/// The value of the field with the index `place`, read as the type `of`. Records hold no floats.
#[inline]
#[must_use]
pub fn field(record: &str, place: u8, of: ValueType) -> Value {
    let value = |text: &str| {
        let number = || text.parse::<i64>().ok();
        Some(match of {
            ValueType::Text => Value::Text(text.into()),
            ValueType::Bool => Value::Bool(text == "1"),
            ValueType::Int => Value::Int(number()?.into()),
            ValueType::Decimal(scale) => Value::Decimal { unscaled: number()?.into(), scale },
            ValueType::Timestamp => Value::Timestamp(Timestamp(number()?)),
            ValueType::Float => return None,
        })
    };
    field_text(record, place).and_then(value).unwrap_or(Value::Null)
}

#[inline]
fn field_text(record: &str, place: u8) -> Option<&str> {
    let mut rest = record.chars();
    for _ in 0..place {
        let length = (rest.next()? as usize).saturating_sub(1);
        rest = rest.as_str().get(length..)?.chars();
    }

    // A null has the length character 0, and yields `None`.
    let length = (rest.next()? as usize).checked_sub(1)?;
    rest.as_str().get(..length)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_keep_their_places_whatever_they_contain() {
        let longest = "é".repeat(TEXT_BYTES_MAX / 2);
        let texts = [Some("a,\u{0}\u{2}"), None, Some(""), Some(&*longest), Some("-12")];
        let mut record = String::new();
        texts.into_iter().for_each(|text| push_field(&mut record, text));
        assert_eq!(record, format!("\u{5}a,\u{0}\u{2}\u{0}\u{1}\u{81}{longest}\u{4}-12"));
        assert_eq!([0, 1, 2, 3, 4].map(|place| field_text(&record, place)), texts);
        assert_eq!(field(&record, 4, ValueType::Decimal(1)).to_string(), "-1.2");
    }
}
