//! Conversions between core values and protobuf messages.

use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::value::{CompactReading, CompactValue, EdgePrecision, ValueStatus};
use featuregrid_protocol::wire::v1::{self, FeatureColumn};

/// A token tells a client the next offset of each partition.
#[inline]
pub fn token(v: &OffsetVector) -> v1::Token {
    v1::Token { offsets: v.0.iter().map(|(partition, next)| (partition.0, *next)).collect() }
}

#[inline]
pub fn offsets(token: Option<v1::Token>) -> OffsetVector {
    let offsets = token.unwrap_or_default().offsets;
    OffsetVector(offsets.into_iter().map(|(partition, next)| (PartitionId(partition), next)).collect())
}

#[inline]
pub fn status(status: ValueStatus) -> v1::Status {
    match status {
        ValueStatus::Present => v1::Status::Present,
        ValueStatus::NullValue => v1::Status::NullValue,
        ValueStatus::Defaulted => v1::Status::Defaulted,
        ValueStatus::OutsideMaxAge => v1::Status::OutsideMaxAge,
        ValueStatus::NotFound => v1::Status::NotFound,
        ValueStatus::OutOfRange => v1::Status::OutOfRange,
        ValueStatus::Overflow => v1::Status::Overflow,
    }
}

/// The bits of `FeatureColumn.flags`.
#[inline]
pub fn flags(reading: CompactReading<'_>, edge: EdgePrecision) -> u32 {
    let bits = [
        (edge == EdgePrecision::Rounded || reading.rounded, FeatureColumn::ROUNDED),
        (reading.inexact_input, FeatureColumn::INEXACT_INPUT),
        (reading.partial_coverage, FeatureColumn::PARTIAL_COVERAGE),
        (matches!(reading.value, CompactValue::Null), FeatureColumn::NO_VALUE),
    ];
    bits.into_iter().filter(|(is_set, _)| *is_set).fold(0, |flags, (_, bit)| flags | bit)
}
