//! Stored formats of derived sources, which enrich each event with values looked up in tables or views
//! (`docs/internals/protocols.md`, section L).
//!
//! This file defines the values that are stored with a record. A value that is not an exact read at the event's time
//! has a mark. A fill recomputes lookups from past data, and a repair is an automatic backfill that runs a fill to
//! replace marked values. `cursor` defines the position of a loader, and `fill` the objects that a fill writes.

mod cursor;
mod fill;

use serde::{Deserialize, Serialize};

pub use self::cursor::{DerivedCursor, LoaderCounts, RecordPlace};
pub use self::fill::{BlockId, BlockPlace, FillIndex, LookupBlock, RecordSequence};
use crate::codec::{self, CodecError};
pub use crate::ids::LookupId;
use crate::value::Value;

/// How a value differs from an exact read at the time of its event. If several marks apply, the last variant wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LookupMark {
    /// Only releases up to 0.3.0 write this mark, for the present row of a table that had none within `wait`.
    Awaited,
    /// The looked-up result was itself flagged as inexact, and a fill would get the same flag.
    Inexact,
    /// The evaluation time was rounded down.
    Rounded,
    /// The event's time was out of range, so the value was read at the current time.
    Later,
    /// The looked-up result had a flag that a fill may not get.
    Inherited,
    /// The looked-up view was not served yet, or a backfill was changing it.
    Unfilled,
}

impl LookupMark {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Awaited => "awaited",
            Self::Inexact => "inexact",
            Self::Rounded => "rounded",
            Self::Later => "later",
            Self::Inherited => "inherited",
            Self::Unfilled => "unfilled",
        }
    }

    /// Whether reads flag the results that include the value as `inexact_input`.
    #[must_use]
    pub fn is_flagged(self) -> bool {
        self != Self::Awaited
    }

    /// Whether a fill may find a better value, which holds for `Rounded` and all variants after it.
    #[must_use]
    pub fn needs_repair(self) -> bool {
        self >= Self::Rounded
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LookupValue {
    pub id: LookupId,
    pub mark: Option<LookupMark>,
    pub value: Value,
}

impl LookupValue {
    /// The placeholder for a value that a record lacks.
    #[must_use]
    pub fn unfilled(id: LookupId) -> Self {
        Self { id, mark: Some(LookupMark::Unfilled), value: Value::Null }
    }

    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.mark.is_some_and(LookupMark::needs_repair)
    }
}

/// The looked-up values for each event of a record. A value's id is a hash of its definition, so any plan can find the
/// values that it needs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RecordLookups(pub Vec<Vec<LookupValue>>);

impl RecordLookups {
    /// The record header that stores the values in a derived log and in its history.
    pub const HEADER: &'static str = "featuregrid-lookups";
    const NAME: &'static str = "lookups of a record";

    /// The values for the event with index `row` in the record.
    #[must_use]
    pub fn of_row(&self, row: usize) -> &[LookupValue] {
        self.0.get(row).map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        codec::encode_unbounded(self, Self::NAME).unwrap_or_else(|error| unreachable!("all values encode: {error}"))
    }

    /// # Errors
    /// The bytes were not produced by [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode_body(bytes, Self::NAME)
    }
}
