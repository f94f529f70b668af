//! Stored formats of derived sources (PROTOCOLS L): what was looked up for a record, the `cursor` of a loader, and the
//! objects of a `fill`.

mod cursor;
mod fill;

use serde::{Deserialize, Serialize};

pub use self::cursor::{DerivedCursor, LoaderCounts, RecordPlace};
pub use self::fill::{BlockId, BlockPlace, FillIndex, LookupBlock, RecordSequence};
use crate::codec::{self, CodecError};
pub use crate::ids::LookupId;
use crate::value::Value;

/// How a value differs from an exact read at the time of its event. Of several, the last one here counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LookupMark {
    /// It is from the row that a table had after `wait`. That is right, but no fill would find it.
    Awaited,
    /// Its reading had a flag, and a fill would get the same.
    Inexact,
    /// Its time was rounded down.
    Rounded,
    /// Its time was out of range, so it was read at the present.
    Later,
    /// Its reading had a flag that a fill may not get.
    Inherited,
    /// Its view did not answer yet, or a backfill was changing it.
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

    /// Whether the results that include the value have `inexact_input`.
    #[must_use]
    pub fn is_flagged(self) -> bool {
        self != Self::Awaited
    }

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
    /// What counts where a record lacks the value.
    #[must_use]
    pub fn unfilled(id: LookupId) -> Self {
        Self { id, mark: Some(LookupMark::Unfilled), value: Value::Null }
    }

    #[must_use]
    pub fn needs_repair(&self) -> bool {
        self.mark.is_some_and(LookupMark::needs_repair)
    }
}

/// The values of each event of a record. They name their definitions, so any plan finds its own among them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RecordLookups(pub Vec<Vec<LookupValue>>);

impl RecordLookups {
    /// The header that has them in a derived log and in its history.
    pub const HEADER: &'static str = "featuregrid-lookups";
    const NAME: &'static str = "lookups of a record";

    #[must_use]
    pub fn of_row(&self, row: usize) -> &[LookupValue] {
        self.0.get(row).map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        codec::encode_unbounded(self, Self::NAME).unwrap_or_else(|error| unreachable!("all values encode: {error}"))
    }

    /// # Errors
    /// The bytes are no output of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode_body(bytes, Self::NAME)
    }
}
