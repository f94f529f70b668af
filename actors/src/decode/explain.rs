//! Explains to the user why a record, or a value in it, was not used, and which setting would help.
//!
//! `value` describes bad values, `search` looks for what a missing path may have meant, and `report` summarizes many
//! records. `renames` compares the schemas in use. None of this affects the outcome of a record.
//!
//! A *slot* is the index of a field in a record's list of extracted values. `explode` is the setting that splits a
//! record into one event (row) per list element.

mod renames;
mod report;
mod search;
mod value;

use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::limits::{RECORD_BYTES_MAX, RECORD_ROW_BYTES_MAX, RECORD_ROWS_MAX, ROW_RECORD_BYTES_MAX};
use featuregrid_protocol::plan::{
    FieldPlan, FieldRules, FieldSlot, LatenessClock, ReadingVersion, RecordPart, SourceKind, TimeUnit,
};
use featuregrid_protocol::time::{Timestamp, epoch};
pub use renames::SchemaComparison;
pub use report::InputReport;
use serde::de::IgnoredAny;

use super::fault::FieldFault;
use super::field::{DecodedField, excerpt, one_line};
use super::json::JsonDecoder;
use super::record::{DeadReason, RawRecord, RecordOutcome};
use super::record_decoder::RecordDecoder;
use super::record_reader::RecordReader;

/// The number of bad values that one explanation names.
const FAULTS_MAX: usize = 3;

/// Explains the record that a decoder processed last.
#[derive(Clone, Copy, Debug)]
pub struct RecordExplainer<'d> {
    reader: &'d RecordReader,
    faults: &'d [FieldFault],
    /// The event time that the most recent time check used, or `Timestamp::MIN` before the first event.
    event_time: Timestamp,
    /// The partition's maximum event time.
    max_event_time: Timestamp,
}

impl RecordDecoder {
    #[inline]
    #[must_use]
    pub fn explainer(&self) -> RecordExplainer<'_> {
        RecordExplainer {
            reader: &self.reader,
            faults: self.faults(),
            event_time: self.last_event_time(),
            max_event_time: self.position().max,
        }
    }
}

impl RecordExplainer<'_> {
    /// Why the record was refused, or which of its values were left out. `None` if nothing is wrong with it.
    #[must_use]
    pub fn explain(&self, record: &RawRecord<'_>, outcome: RecordOutcome) -> Option<InputQuotation> {
        self.explain_outcome(record, outcome).map(InputQuotation::from)
    }

    fn explain_outcome(&self, record: &RawRecord<'_>, outcome: RecordOutcome) -> Option<String> {
        let source = self.reader.source_plan();
        let payload = record.payload.unwrap_or_default();
        let time = self.event_time;
        Some(match outcome {
            RecordOutcome::Late => self.explain_late(record),
            RecordOutcome::Dead(DeadReason::BeforeImport) => format!(
                "event_timestamp: {time} is before {}, the end of the imported events",
                self.reader.plan.imports().imported_until(self.reader.partition.source())
            ),
            RecordOutcome::Dead(DeadReason::Undated) => {
                "the record has no timestamp; set one in the producer, or write `undated: accept`".to_owned()
            }
            RecordOutcome::Dead(DeadReason::Future) => self.explain_future(record),
            RecordOutcome::Dead(DeadReason::TooLarge) => self.explain_too_large(record),
            RecordOutcome::Dead(reason @ (DeadReason::Undecodable | DeadReason::UnknownSchema)) => {
                match &self.reader.extractor.format {
                    None => undecodable_json(payload),
                    Some(decoder) => decoder.explain(record, reason),
                }
            }
            RecordOutcome::Unmatched if self.finds_no_rows(outcome) => {
                // A stand-in field with the path of the list gets the same advice as any missing field.
                let list = FieldPlan {
                    path: source.explode.clone()?,
                    rules: FieldRules::of(source.reading),
                    ..FieldPlan::default()
                };
                format!("explode: {} is missing or empty{}", list.location(), search::advice(&list, None, record))
            }
            _ if !self.faults.is_empty() => {
                // Report the last faults first: a view stops at the fault that makes it reject the record.
                let faults = self.faults.iter().rev().take(FAULTS_MAX);
                faults.map(|fault| self.explain_fault(record, fault)).collect::<Vec<_>>().join("; ")
            }
            RecordOutcome::Dead(reason) => reason.name().replace('_', " "),
            RecordOutcome::Routed(_) | RecordOutcome::Unmatched | RecordOutcome::Tombstone => return None,
        })
    }

    fn explain_late(&self, record: &RawRecord<'_>) -> String {
        let source = self.reader.source_plan();
        let time = self.event_time;
        // Raising `allowed_lateness` does not admit the times that were late already, because the event ids that would
        // reveal their duplicates are gone. `edge` is where those times end.
        let edge = source.stays_late_before(self.reader.partition);
        if time < edge {
            return format!("event_timestamp: {time} is before {edge}, and was late when allowed_lateness was raised");
        }

        let (clock, what) = match source.lateness_clock {
            LatenessClock::EventTime => (self.max_event_time, "the highest event time so far"),
            LatenessClock::AppendTime => (record.log_timestamp, "the timestamp of the record"),
        };
        let allowed = source.allowed_lateness;
        format!("event_timestamp: {time} is too far behind {what} ({clock}); allowed_lateness is {allowed}")
    }

    fn explain_future(&self, record: &RawRecord<'_>) -> String {
        let source = self.reader.source_plan();
        let time = self.event_time;
        match source.kind {
            SourceKind::ChangingRows(..) => format!(
                "event_timestamp: {time} is more than max_skew ({}) after {}, so the row is not counted until its next change",
                source.max_skew, record.log_timestamp
            ),
            SourceKind::Table(_) => {
                format!(
                    "timestamp: {time} is more than {} after its load, at {}",
                    source.max_skew, record.log_timestamp
                )
            }
            SourceKind::Events | SourceKind::Derived(_) => format!(
                "event_timestamp: {time} is ahead of the timestamp of the record, {}; max_skew is {}",
                record.log_timestamp, source.max_skew
            ),
        }
    }

    fn explain_too_large(&self, record: &RawRecord<'_>) -> String {
        let payload = record.payload.unwrap_or_default();
        if self.reader.source_plan().has_row_key() {
            format!(
                "the record has {} bytes; the limit with `row_key` is {ROW_RECORD_BYTES_MAX}, so leave out large columns",
                record.own_bytes()
            )
        } else if payload.len() > RECORD_BYTES_MAX {
            format!("the payload has {} bytes; the limit is {RECORD_BYTES_MAX}", payload.len())
        } else {
            format!(
                "explode: the record has more than {RECORD_ROWS_MAX} rows, or they take more than {} MiB in all views; send smaller batches",
                RECORD_ROW_BYTES_MAX >> 20
            )
        }
    }

    fn explain_fault(&self, record: &RawRecord<'_>, fault: &FieldFault) -> String {
        let Some(field) = self.reader.source_plan().slots().nth(fault.slot) else { return String::new() };
        match fault.value {
            DecodedField::Null if field.from == RecordPart::Lookups => format!(
                "{}: the lookup found no value, so the join key is null; a default with coalesce(...) would count this event too, while a new row only affects later events",
                field.name
            ),
            DecodedField::Missing
                if field.from == RecordPart::Key && record.key.is_none() && self.reader.source_plan().has_row_key() =>
            {
                format!(
                    "{}: the key of the record is missing; `push` takes it as --key, and a file as `key` of a log record or as a column of CSV or Parquet",
                    field.name
                )
            }
            DecodedField::Missing => {
                format!("{}: {} is missing{}", field.name, field.location(), self.path_advice(field, record))
            }
            _ => format!(
                "{}: {}{}",
                field.name,
                value::describe(field, fault),
                value::consequence(self.reader.source_plan(), field, fault)
            ),
        }
    }

    fn path_advice(&self, field: &FieldPlan, record: &RawRecord<'_>) -> String {
        search::advice(field, self.reader.source_plan().explode.as_deref(), record)
    }

    /// Whether neither this record nor an earlier one had a row, which suggests that `explode` has the wrong path.
    ///
    /// `Unmatched` means that the list was empty or that no view's filter held. In the second case, a row would have
    /// set the event time.
    #[must_use]
    pub fn finds_no_rows(&self, outcome: RecordOutcome) -> bool {
        outcome == RecordOutcome::Unmatched && self.event_time == Timestamp::MIN
    }

    /// Explains one of [`RecordDecoder::unseen_slots`]: a declared field that no event has contained so far.
    #[must_use]
    pub fn explain_unseen(&self, record: &RawRecord<'_>, slot: FieldSlot) -> InputQuotation {
        let Some(field) = self.reader.source_plan().slots().nth(slot) else { return InputQuotation::default() };
        format!("{}: no event has {}{}", field.name, field.location(), self.path_advice(field, record)).into()
    }

    /// Returns a warning if the event time is before 1980 or far in the future.
    #[must_use]
    pub fn explain_implausible_time(&self) -> Option<String> {
        let time = self.event_time;
        let when = self.implausibility().filter(|_| time != Timestamp::MIN)?;
        let advice = self.plausible_time_field().map_or_else(
            || "name that unit in `type`".to_owned(),
            |field| format!("write, for example, event_timestamp: {field}"),
        );
        Some(format!("event_timestamp: {time} is {when}; if it is a number in another unit, {advice}"))
    }

    /// If the event time is implausible, suggests a field declaration that would read the same number as a plausible
    /// time.
    pub(crate) fn plausible_time_field(&self) -> Option<String> {
        self.implausibility()?;
        let field = &self.reader.source_plan().event_timestamp;
        let fixed_unit = match field.rules.unit {
            None if field.rules.reading == ReadingVersion::One => Some(TimeUnit::Millis),
            declared => declared,
        };

        // Only the decoded time is available, so the record's number must be recovered. Convert the time back with each
        // unit, and accept the number if the decoder would have read it in that same unit. For example, a time on
        // 1970-01-21 that was read as milliseconds yields about 1,750,000,000, which is plausible as seconds.
        for unit in TimeUnit::ALL {
            let number = count_since_epoch(self.event_time, unit);
            // Without a fixed unit, the decoder infers one from the number's size.
            let decoder_unit = fixed_unit.unwrap_or(TimeUnit::of_size(number.into()));
            if unit == decoder_unit
                && let Some(settings) = epoch::plausible_settings(number)
            {
                return Some(format!("{{ {}, {settings} }}", field.place_settings()));
            }
        }
        None
    }

    /// Describes why the event time is implausible, if it is. Tables without a timestamp field are exempt, because
    /// their rows may be valid from 1970 on.
    fn implausibility(&self) -> Option<&'static str> {
        epoch::implausibility(self.event_time).filter(|_| self.reader.source_plan().has_own_times())
    }

    /// Returns a warning that tombstones delete nothing, if the source has a `last` feature with a lifetime window.
    /// Users may expect a tombstone to clear such a value.
    #[must_use]
    pub fn explain_tombstone(&self) -> Option<String> {
        let (view, feature) = self.reader.plan.lifetime_last(self.reader.partition.source())?;
        Some(format!(
            "a tombstone deletes nothing: {}:{} keeps its last value, as it does after a null; for current values, declare the topic under `tables`",
            view.name, feature.name
        ))
    }
}

/// Converts a time back to a number of `unit`s.
fn count_since_epoch(time: Timestamp, unit: TimeUnit) -> i64 {
    let [start, after_one_unit] = [0, 1].map(|count| unit.timestamp(count).unwrap_or_default());
    let micros_per_unit = (after_one_unit - start).0;
    // The divisor is zero for nanoseconds, which are below the resolution of a timestamp.
    (time - start).0.checked_div(micros_per_unit).unwrap_or(time.0.saturating_mul(1_000))
}

/// Describes why the JSON decoder refused `payload`.
fn undecodable_json(payload: &[u8]) -> String {
    // Whether the lenient parser (`reading: 2`) would accept the payload.
    let is_repairable = JsonDecoder::new([], ReadingVersion::Two).decode(payload, &mut Vec::new());
    let problem = match payload.trim_ascii_start() {
        [] => return "the payload is empty".to_owned(),
        [0xef, 0xbb, 0xbf, ..] if is_repairable => "begins with a byte order mark; reading: 2 skips it",
        [0, ..] if is_repairable => "begins with the schema id of a registry; reading: 2 skips it",
        [b'[', ..] if is_repairable => "is a list, not an object; reading: 2 accepts lists",
        [b'"', ..] if is_repairable => "is a string that contains JSON; reading: 2 reads it",
        _ if is_repairable => "has a bare NaN or Infinity, which is not JSON; reading: 2 reads it",
        [0, _, _, _, _, ..] => "begins with a schema id and is not JSON; write format: avro or format: protobuf",
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "is UTF-16; write it as UTF-8",
        _ => &syntax_problem(payload),
    };
    format!("the payload `{}` {problem}", one_line(&excerpt(payload)))
}

fn syntax_problem(payload: &[u8]) -> String {
    match (std::str::from_utf8(payload), serde_json::from_slice::<IgnoredAny>(payload)) {
        (Err(error), _) => format!("is not UTF-8 at byte {}", error.valid_up_to()),
        (_, Err(error)) => format!("is not JSON: {error}").replace("line 1 column", "column"),
        // The decoder rejects an otherwise valid object only for an unpaired surrogate.
        (Ok(text), _) if text.trim_start().starts_with('{') => "has half of a surrogate pair (\\ud800)".to_owned(),
        _ => "is not a JSON object".to_owned(),
    }
}
