//! Access to the headers of a record, and the names of featuregrid's own headers. Headers stay in the memory of the log
//! client and are parsed only on demand.
//!
//! Most of the names belong to *table logs*: the copies of a table's source that a loader writes to the object store.
//!
//! A *dated* table has a timestamp field. In a source with `row_key`, each record replaces the earlier one with its
//! key. The *remains* of an erased record are its offset and times, without content. A *dead letter* is a refused
//! record, which a user can replay.

use std::fmt;

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::time::Timestamp;

/// A header of a record: its name, and its value if it has one.
pub type RecordHeader = (String, Option<Vec<u8>>);

/// Headers in the representation of a log.
pub trait LazyHeaders {
    /// Passes each name and value to `visit`, in order.
    fn for_each<'h>(&'h self, visit: &mut dyn FnMut(&'h [u8], Option<&'h [u8]>));
}

impl LazyHeaders for Vec<RecordHeader> {
    fn for_each<'h>(&'h self, visit: &mut dyn FnMut(&'h [u8], Option<&'h [u8]>)) {
        for (name, value) in self {
            visit(name.as_bytes(), value.as_deref());
        }
    }
}

/// Borrowed headers; none by default.
#[derive(Clone, Copy, Default)]
pub struct RecordHeaders<'a>(Option<&'a dyn LazyHeaders>);

impl<'a> RecordHeaders<'a> {
    /// The original log timestamp of a replayed dead letter, in RFC 3339. A header is needed because a topic with
    /// `LogAppendTime` overwrites the record's timestamp. In a table log, the header holds the time to which the first
    /// load backdated a row.
    pub const FIRST_TIMESTAMP: &'static str = "featuregrid-timestamp";
    /// On a replayed dead letter, the offset of the original record, if the views rejected it. A rejected record stays
    /// in the event history, so without this header a training set could count both the original and the replay.
    pub const REJECTED_OFFSET: &'static str = "featuregrid-rejected-offset";
    /// On a replayed dead letter, the partition id and the offset of the original, as `PARTITION:OFFSET`.
    pub const REPLAY_OF: &'static str = "featuregrid-replay-of";
    /// In a table log, the canonical key of a row that is deleted because the source no longer has it. With `row_key`,
    /// every record carries its key in this header, and an empty key marks a dead letter that changes no row.
    pub const ROW_KEY: &'static str = "featuregrid-key";
    /// In the log of a source with `row_key`, the encoded version that a record replaces.
    pub const REPLACES: &'static str = "featuregrid-replaces";
    /// In a table log, marks a record that may have Debezium's placeholder for unchanged columns, and holds the previous
    /// values of the affected fields.
    pub const CARRIED: &'static str = "featuregrid-carried";
    /// In the log of a dated table, the name of the file of a row.
    pub const FILE: &'static str = "featuregrid-file";
    /// In the log of a dated table, the timestamp (in microseconds) of a row that its file no longer contains. The
    /// record holds the earlier row that is in force again, or else a deletion.
    pub const WITHDRAWS: &'static str = "featuregrid-withdraws";
    /// In a table log, the number of the definition change whose backfill loaded the record.
    pub const STAGE: &'static str = "featuregrid-stage";
    /// Marks the remains of an erased record. The value holds the times of the record's oldest and newest event, if
    /// any, in microseconds.
    pub const ERASED: &'static str = "featuregrid-erased";
    /// A prefix that is followed by the name of a source with `row_key`. On the remains of an erased record in the
    /// embedded log, the header holds the canonical key of the row.
    pub const ERASED_ROW_PREFIX: &'static str = "featuregrid-erased-row-";
    /// Marks a stored record whose rewriting by an erasure also changed what it contributes to other entities.
    pub const REWRITTEN: &'static str = "featuregrid-erased-rewritten";
    /// A prefix that is followed by a column name. In the log of a file-based table, the header holds that column's
    /// vector as little-endian floats.
    pub const VECTOR_PREFIX: &'static str = "featuregrid-vector-";

    #[must_use]
    pub fn new(headers: &'a dyn LazyHeaders) -> Self {
        Self(Some(headers))
    }

    /// Whether only the loader of a table may set this header in a table log.
    pub(crate) fn is_of_loader(name: &[u8]) -> bool {
        [
            Self::FIRST_TIMESTAMP,
            Self::ROW_KEY,
            Self::REPLACES,
            Self::CARRIED,
            Self::FILE,
            Self::WITHDRAWS,
            Self::STAGE,
            Self::ERASED,
            Self::REWRITTEN,
        ]
        .iter()
        .any(|reserved| reserved.as_bytes() == name)
    }

    /// Passes each name and value to `visit`, in order.
    pub fn for_each(self, mut visit: impl FnMut(&'a [u8], Option<&'a [u8]>)) {
        if let Some(headers) = self.0 {
            headers.for_each(&mut visit);
        }
    }

    /// The value of the last header of this name.
    #[must_use]
    pub fn last(self, name: &str) -> Option<&'a [u8]> {
        let mut last = None;
        self.for_each(|header_name, value| {
            if header_name == name.as_bytes() {
                last = value;
            }
        });
        last
    }

    /// The value of [`Self::REJECTED_OFFSET`].
    #[must_use]
    pub fn rejected_offset(self) -> Option<Offset> {
        self.number(Self::REJECTED_OFFSET)
    }

    /// The value of [`Self::REPLAY_OF`].
    #[must_use]
    pub fn replay_of(self) -> Option<(PartitionId, Offset)> {
        let (partition, offset) = str::from_utf8(self.last(Self::REPLAY_OF)?).ok()?.split_once(':')?;
        Some((PartitionId(partition.parse().ok()?), offset.parse().ok()?))
    }

    /// The value of [`Self::FIRST_TIMESTAMP`].
    pub(crate) fn first_timestamp(self) -> Option<Timestamp> {
        Timestamp::parse(str::from_utf8(self.last(Self::FIRST_TIMESTAMP)?).ok()?).ok()
    }

    /// The value of the last header of this name, if that is a number.
    #[must_use]
    pub fn number<T: std::str::FromStr>(self, name: &str) -> Option<T> {
        str::from_utf8(self.last(name)?).ok()?.parse().ok()
    }

    #[must_use]
    pub fn to_vec(self) -> Vec<RecordHeader> {
        let mut all = Vec::new();
        self.for_each(|name, value| all.push((String::from_utf8_lossy(name).into_owned(), value.map(<[u8]>::to_vec))));
        all
    }
}

impl fmt::Debug for RecordHeaders<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_vec().fmt(f)
    }
}
