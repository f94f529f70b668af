//! The value that a row contributes to a measure (number, boolean, text or record), and its hash.

use featuregrid_protocol::number::NumericDomain;
use featuregrid_protocol::plan::{MeasureType, SequenceField};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::Value;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReferenceItem {
    /// Unscaled, in the measure's domain.
    Number(i64),
    Bool(bool),
    /// Within the length limit for texts.
    Text(String),
    /// Only as a field of a record.
    Timestamp(Timestamp),
    /// The fields of a sequence, without the event time.
    Record(Vec<Option<Self>>),
}

impl ReferenceItem {
    /// The numeric representation: 0 or 1 for a boolean, the hash for a text.
    pub(crate) fn number(&self) -> i64 {
        match self {
            Self::Number(number) => *number,
            Self::Bool(truth) => i64::from(*truth),
            Self::Text(text) => xxh3_64(text.as_bytes()) as i64,
            Self::Timestamp(_) | Self::Record(_) => unreachable!("records are only listed"),
        }
    }

    /// The hash that identifies and orders categories.
    pub(crate) fn hash(&self) -> u64 {
        match self {
            Self::Text(_) => self.number() as u64,
            _ => mix(self.number()),
        }
    }

    /// Converts to a result value.
    pub(crate) fn value(&self, items: MeasureType) -> Value {
        match self {
            Self::Number(number) => self::number(i128::from(*number), items),
            Self::Bool(truth) => Value::Bool(*truth),
            Self::Text(text) => Value::Text(text.as_str().into()),
            Self::Timestamp(at) => Value::Timestamp(*at),
            Self::Record(_) => unreachable!("a result has one field of a record"),
        }
    }

    /// One field of the record of an event.
    pub(crate) fn field(&self, field: &SequenceField, event_time: Timestamp) -> Value {
        let Self::Record(fields) = self else { unreachable!("only records have fields") };
        let Some(place) = field.place else { return Value::Timestamp(event_time) };
        let items = field.of.domain().map_or(MeasureType::Texts, MeasureType::Numbers);
        fields[usize::from(place)].as_ref().map_or(Value::Null, |item| item.value(items))
    }
}

/// Converts a number of a measure's domain to a result value.
pub(crate) fn number(unscaled: i128, items: MeasureType) -> Value {
    match items {
        MeasureType::Numbers(NumericDomain::Decimal(scale)) | MeasureType::WideDecimals(scale) => {
            Value::Decimal { unscaled, scale }
        }
        MeasureType::Numbers(NumericDomain::Int) | MeasureType::Bools | MeasureType::Texts | MeasureType::Records => {
            Value::Int(unscaled)
        }
    }
}

/// The finalizer of `splitmix64`.
pub(crate) fn mix(number: i64) -> u64 {
    let mut z = number as u64;
    z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_mixed_as_splitmix_does() {
        // The first output of splitmix64 for seed 0, and values computed independently.
        assert_eq!(mix(0x9e37_79b9_7f4a_7c15_u64 as i64), 0xe220_a839_7b1d_cdaf);
        assert_eq!([mix(0), mix(1), mix(2)], [0, 0x5692_161d_100b_05e5, 0xdbd2_3897_3a2b_148a]);
        assert_eq!(mix(-1), 0xb4d0_55fc_f2cb_bd7b);
    }

    #[test]
    fn boolean_is_hashed_as_number_and_text_as_bytes() {
        assert_eq!([ReferenceItem::Bool(false).hash(), ReferenceItem::Bool(true).hash()], [0, mix(1)]);
        // As published for no input and seed 0.
        assert_eq!(ReferenceItem::Text(String::new()).hash(), 0x2d06_8005_38d3_94c2);
        assert_eq!(ReferenceItem::Text(String::new()).number() as u64, 0x2d06_8005_38d3_94c2);
    }
}
