//! The two wire formats of an [`AnswerTable`] between nodes. From format level 4 on, `PackedAnswers` sends the table in
//! its packed form. At lower levels, the tokens come first, followed by each unpacked row with the index of its token.
//!
//! A row has the *readings* (feature values) of one entity, and its *token* is the offsets at which they were computed.

use std::fmt;
use std::sync::Arc;

use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::value::{CompactReading, PackedReadings, PackedSlice};
use serde::de::{DeserializeSeed, Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{AnswerRow, AnswerTable};
use crate::shard::read::{ReadingContext, ViewReading};

/// A table that is sent in its in-memory form. Requires format level 4.
#[derive(Clone, Debug, PartialEq)]
pub struct PackedAnswers(pub AnswerTable);

impl Serialize for PackedAnswers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let tokens: Vec<&OffsetVector> = self.0.tokens.iter().map(Arc::as_ref).collect();
        (tokens, &self.0.rows, &self.0.readings).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PackedAnswers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (tokens, rows, readings) =
            <(Vec<OffsetVector>, Vec<AnswerRow>, PackedReadings)>::deserialize(deserializer)?;
        let is_valid = |AnswerRow { readings: span, token, .. }: &AnswerRow| {
            span.start <= span.end && span.end as usize <= readings.len() && (*token as usize) < tokens.len()
        };
        if !rows.iter().all(is_valid) {
            return Err(D::Error::custom("a row names readings or a token that the reply lacks"));
        }
        Ok(Self(AnswerTable { rows, readings, tokens: tokens.into_iter().map(Arc::new).collect() }))
    }
}

/// Serializes a table's rows in the unpacked format, as a sequence of `(ViewReading, token index)`.
struct RowsOf<'a>(&'a AnswerTable);
/// Serializes the readings of one row in the unpacked format.
struct ReadingsOf<'a>(PackedSlice<'a>);

impl Serialize for AnswerTable {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let tokens: Vec<&OffsetVector> = self.tokens.iter().map(Arc::as_ref).collect();
        (tokens, RowsOf(self)).serialize(serializer)
    }
}

impl Serialize for RowsOf<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let rows = self.0.rows.iter().enumerate();
        serializer.collect_seq(rows.map(|(at, row)| {
            let ReadingContext { evaluation_time, edge, index, newest_event, range } = row.context;
            // The fields of a `ViewReading`, without its allocation.
            let reading = (evaluation_time, edge, ReadingsOf(self.0.row(at).readings), index, newest_event, range);
            (reading, row.token as usize)
        }))
    }
}

impl Serialize for ReadingsOf<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(CompactReading::to_reading))
    }
}

struct TableVisitor;

/// Deserializes the rows into a table that already contains its tokens.
struct RowsVisitor(AnswerTable);

impl<'de> Deserialize<'de> for AnswerTable {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_tuple(2, TableVisitor)
    }
}

impl<'de> Visitor<'de> for TableVisitor {
    type Value = AnswerTable;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("tokens and rows")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<AnswerTable, A::Error> {
        let tokens: Vec<OffsetVector> = parts.next_element()?.ok_or_else(|| A::Error::invalid_length(0, &self))?;
        let table = AnswerTable { tokens: tokens.into_iter().map(Arc::new).collect(), ..AnswerTable::default() };
        parts.next_element_seed(RowsVisitor(table))?.ok_or_else(|| A::Error::invalid_length(1, &self))
    }
}

impl<'de> DeserializeSeed<'de> for RowsVisitor {
    type Value = AnswerTable;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<AnswerTable, D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for RowsVisitor {
    type Value = AnswerTable;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("rows")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut rows: A) -> Result<AnswerTable, A::Error> {
        let Self(mut table) = self;
        while let Some((reading, token)) = rows.next_element::<(ViewReading, usize)>()? {
            if token >= table.tokens.len() {
                return Err(A::Error::custom("a row names a token that the reply lacks"));
            }
            table.push_with_token(reading, token as u32);
        }
        Ok(table)
    }
}
