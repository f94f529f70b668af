//! Decodes log records into rows.
//!
//! ```text
//! record --parse--> fields --check time--> late? dead letter? --project--> rows of every view --cut--> chunk
//! ```
//!
//! A *row* is what one event contributes to one feature view, and a *chunk* is a batch of rows from consecutive
//! records. A *dead letter* is a refused record. The *plan* is the compiled form of the definitions.
//!
//! A [`RecordDecoder`] processes one partition in offset order. Live reads and replays produce the same rows, because
//! they depend only on the plan and the starting [`PartitionPosition`](featuregrid_protocol::position). `formats`
//! parses payloads, `typed` converts fields, `project` builds rows, a [`DecodedChunk`] collects them, `explain`
//! describes what could not be used, and [`LogEndHistory`] bounds staleness.

mod absence;
mod before_image;
mod carried;
mod connect;
mod encoding;
mod explode;
mod explain;
mod extract;
mod fault;
mod field;
mod formats;
mod headers;
mod json;
mod key_change;
mod log_ends;
mod placeholder;
mod record;
mod record_decoder;
mod record_reader;
mod project;
mod rounding;
pub mod trigger;
mod typed;
mod wrapped_tombstone;

pub use absence::{AbsenceReport, AbsenceTally};
pub use encoding::decode_encoded;
pub use explain::{InputReport, RecordExplainer, SchemaComparison};
pub use extract::FieldExtractor;
pub use fault::FieldFault;
pub use featuregrid_protocol::frame::DecodedChunk;
pub use field::DecodedField;
pub use headers::{LazyHeaders, RecordHeader, RecordHeaders};
pub use json::blank::blank_member;
pub use json::lenient::{BARE_NAN, quote_non_finite, without_prefix};
pub use json::{JsonDecoder, follow_json};
pub use log_ends::{LogEndHistory, LogEndSample};
pub(crate) use placeholder::has_placeholder_column;
pub use placeholder::{PLACEHOLDER_IN_EVENT, is_event_with_placeholder, is_placeholder};
pub(crate) use project::LookupArguments;
pub use project::{EventColumn, EventColumns, PushedField, PushedValues};
pub use record::{DeadReason, ParsedRecord, RawRecord, RecordOutcome};
pub(crate) use record_decoder::DraftTimes;
pub use record_decoder::{ChangedRow, ErasureMatcher, FileRowValues, RecordDecoder, SchemaLoader};
pub(crate) use record_decoder::{RowValues, checksum};
pub use rounding::RoundingTally;
pub use wrapped_tombstone::is_wrapped_tombstone;

#[cfg(test)]
mod tests;
