//! The input and the result of decoding: a raw or parsed record, and its outcome.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::position::RecordFingerprint;
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;

use super::field::DecodedField;
use super::headers::RecordHeaders;

/// A raw record from the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct RawRecord<'a> {
    /// The offset in the partition. Offsets increase, but not always by one.
    pub offset: Offset,
    /// CreateTime or append time, as the topic keeps it; [`Timestamp::MAX`] if there is none.
    pub log_timestamp: Timestamp,
    /// Bypasses the lateness check; set for replayed dead letters.
    pub admit: bool,
    /// The payload, or `None` for a tombstone.
    pub payload: Option<&'a [u8]>,
    pub key: Option<&'a [u8]>,
    pub headers: RecordHeaders<'a>,
    /// Kafka's leader epoch, which helps to detect replaced records. Other logs never replace a record, and have none.
    pub leader_epoch: Option<i32>,
}

impl RawRecord<'_> {
    /// A copy without the headers that only the loader of a table may set.
    pub(crate) fn without_loader_headers(&self) -> TableRecord {
        let mut headers = Vec::new();
        self.headers.for_each(|name, value| {
            if !RecordHeaders::is_of_loader(name) {
                headers.push((String::from_utf8_lossy(name).into_owned(), value.map(<[u8]>::to_vec)));
            }
        });
        TableRecord { key: self.key.map(<[u8]>::to_vec), payload: self.payload.map(<[u8]>::to_vec), headers }
    }

    /// A copy with all that the row's values depend on, from which the row is later retracted.
    pub(crate) fn stored_version(&self) -> TableRecord {
        let mut record = self.without_loader_headers();
        if let Some(entries) = self.headers.last(RecordHeaders::CARRIED) {
            record.add_header(RecordHeaders::CARRIED, entries);
        }
        record
    }

    #[inline]
    pub(super) fn parsed<'f>(&self, event_time: Option<Timestamp>, fields: &'f [DecodedField<'f>]) -> ParsedRecord<'f> {
        ParsedRecord { offset: self.offset, log_timestamp: self.log_timestamp, admit: self.admit, event_time, fields }
    }

    /// A summary by which a replaced record is detected later. `None` for logs without leader epochs.
    #[must_use]
    pub fn fingerprint(&self, level: FormatLevel) -> Option<RecordFingerprint> {
        Some(RecordFingerprint::new(
            self.offset,
            self.leader_epoch?,
            self.log_timestamp,
            [self.key, self.payload],
            level,
        ))
    }
}

/// A [`RawRecord`] with its payload already parsed into fields.
#[derive(Clone, Copy, Debug)]
pub struct ParsedRecord<'a> {
    pub offset: Offset,
    pub log_timestamp: Timestamp,
    pub admit: bool,
    /// The event time, or `None` if it is missing or unparsable.
    pub event_time: Option<Timestamp>,
    /// The source's declared fields, one ignored slot (the event time), and the event id if the source declares one.
    pub fields: &'a [DecodedField<'a>],
}

/// The classification of a record. Each increments exactly one counter of the partition's accounting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordOutcome {
    /// Accepted, with this many rows in all views.
    Routed(usize),
    /// No view's filter holds, or the list of `explode` is empty.
    Unmatched,
    /// A null payload in an event source. In a table, a null payload is a deletion and produces a row.
    Tombstone,
    /// Behind its source's clock by more than the allowed lateness.
    Late,
    /// Unusable; becomes a dead letter.
    Dead(DeadReason),
}

impl RecordOutcome {
    /// The reason of a late or unusable record, as dead letters name it.
    #[must_use]
    pub fn refusal(self) -> Option<&'static str> {
        match self {
            Self::Late => Some("late"),
            Self::Dead(reason) => Some(reason.name()),
            Self::Routed(_) | Self::Unmatched | Self::Tombstone => None,
        }
    }

    /// Whether the record passed the time checks, and so affects the lateness of later records.
    #[must_use]
    pub fn is_accepted(self) -> bool {
        matches!(self, Self::Routed(_) | Self::Unmatched | Self::Dead(DeadReason::Rejected))
    }
}

/// Why a record is dead-lettered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadReason {
    /// No log timestamp, in a source with `undated: reject`.
    Undated,
    /// Larger than [`RECORD_BYTES_MAX`], or with too many or too large rows.
    ///
    /// [`RECORD_BYTES_MAX`]: featuregrid_protocol::limits::RECORD_BYTES_MAX
    TooLarge,
    /// No schema exists for the record's schema id.
    UnknownSchema,
    /// Not valid in the source's format.
    Undecodable,
    /// No event timestamp, or none that can be read.
    NoTimestamp,
    /// The event time exceeds the log timestamp by more than `max_skew`.
    Future,
    /// Every matching view rejects the record, because of a null key or a field of the wrong type.
    Rejected,
    /// The record arrived after an import, but is dated before the import's end.
    BeforeImport,
}

impl DeadReason {
    /// Every reason, in order of declaration.
    pub const ALL: [Self; 8] = [
        Self::Undated,
        Self::TooLarge,
        Self::UnknownSchema,
        Self::Undecodable,
        Self::NoTimestamp,
        Self::Future,
        Self::Rejected,
        Self::BeforeImport,
    ];

    /// The name in dead letters, metrics and the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Undated => "undated",
            Self::TooLarge => "too_large",
            Self::UnknownSchema => "unknown_schema",
            Self::Undecodable => "undecodable",
            Self::NoTimestamp => "no_timestamp",
            Self::Future => "future",
            Self::Rejected => "rejected",
            Self::BeforeImport => "before_import",
        }
    }
}
