//! Counts the numbers that are rounded because they have more decimal places than their declared type. Such rounding is
//! not an error, and may affect every record.

use featuregrid_protocol::number::SCALE_MAX;
use featuregrid_protocol::plan::{FieldPlan, FieldSlot, SourcePlan};
use serde::{Deserialize, Serialize};

/// Rounding statistics for the numbers of one source that views have used.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RoundingTally {
    /// The statistics of each field, in the order of the source's fields.
    fields: Vec<FieldRounding>,
    /// The number of the current event, so that a value is counted once even if several views use it.
    event: u64,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct FieldRounding {
    /// The number of the event whose value was counted last.
    last_event: u64,
    values: u64,
    rounded: u64,
    /// How many of the rounded values became zero.
    to_zero: u64,
    /// The most digits after the point among the rounded values.
    digits: usize,
}

impl RoundingTally {
    pub(super) fn begin_event(&mut self) {
        self.event += 1;
    }

    /// Counts one value of the field at index `slot`. `unscaled` is the value after rounding, without its decimal
    /// point. `digits` returns the original number of decimal places if that exceeds the declared scale.
    #[inline]
    pub(super) fn count(&mut self, slot: FieldSlot, unscaled: i128, digits: impl FnOnce() -> Option<usize>) {
        let event = self.event;
        let field = self.field(slot);
        if field.last_event == event {
            return;
        }

        field.last_event = event;
        field.values += 1;
        if let Some(digits) = digits() {
            field.rounded += 1;
            field.to_zero += u64::from(unscaled == 0);
            field.digits = field.digits.max(digits);
        }
    }

    #[inline]
    fn field(&mut self, slot: FieldSlot) -> &mut FieldRounding {
        if self.fields.len() <= slot {
            self.fields.resize(slot + 1, FieldRounding::default());
        }
        &mut self.fields[slot]
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    pub fn add(&mut self, other: &Self) {
        for (slot, added) in other.fields.iter().enumerate() {
            let field = self.field(slot);
            field.values += added.values;
            field.rounded += added.rounded;
            field.to_zero += added.to_zero;
            field.digits = field.digits.max(added.digits);
        }
    }

    /// The fields with rounded values, and the number of such values in each.
    pub fn rounded<'s>(&self, source: &'s SourcePlan) -> impl Iterator<Item = (&'s FieldPlan, u64)> {
        source.fields.iter().zip(self.fields.iter().map(|counts| counts.rounded)).filter(|(_, rounded)| *rounded > 0)
    }

    /// One message for each field with rounded values.
    #[must_use]
    pub fn lines(&self, source: &SourcePlan) -> Vec<String> {
        let line = |(field, FieldRounding { values, rounded, to_zero, digits, .. }): (&FieldPlan, &FieldRounding)| {
            let advice = match u8::try_from(*digits) {
                // Above 12 places, an ordinary 18-digit decimal leaves few digits before the point.
                // A source with `row_key` cannot have a wide one.
                Ok(scale @ ..=SCALE_MAX) if field.is_wide() || (scale > 12 && !source.has_row_key()) => {
                    format!("use decimal(38, {scale}) to avoid rounding")
                }
                Ok(scale @ ..=SCALE_MAX) => format!("use decimal({scale}) to avoid rounding"),
                _ => format!("they have up to {digits} digits after the point, which no type holds"),
            };
            format!("{}: {rounded} of {values} values were rounded ({to_zero} of them to zero); {advice}", field.name)
        };
        source.fields.iter().zip(&self.fields).filter(|(_, counts)| counts.rounded > 0).map(line).collect()
    }
}
