//! Converts an event or a table row of a test case into a log record. Keys that begin with `$` set the record's
//! metadata or its whole payload, and all other keys are fields of the payload.

use std::borrow::Cow;

use featuregrid_actors::decode::{DeadReason, RecordOutcome};
use featuregrid_files::event_files::FileRecord;
use featuregrid_files::input::cell::{TableCell, json_object};
use featuregrid_protocol::diagnostics::location::TextLocation;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourceKind, SourcePlan, folded_name};
use featuregrid_protocol::yaml::YamlNode;

use crate::document::{CaseEntry, CaseMistake, by_keys, cell, entries, entries_of};

/// The outcome of a record with which nothing is wrong.
pub(crate) const ACCEPTED: &str = "accepted";
/// The outcome of a record that is not a dead letter, although one of its values could not be used.
pub(crate) const PARTLY_USED: &str = "partly_used";

pub(crate) struct CaseRecord {
    pub(crate) at: TextLocation,
    pub(crate) source: SourceId,
    pub(crate) parts: FileRecord<'static>,
    pub(crate) expected_outcome: &'static str,
}

impl CaseRecord {
    /// The records under `events`, or under `rows`.
    pub(crate) fn all(plan: &Plan, section: CaseEntry<'_>) -> Result<Vec<Self>, CaseMistake> {
        let names: Vec<&str> = plan.sources.iter().map(|source| source.name.as_str()).collect();
        let mut records = Vec::new();
        for list in entries(section.value)? {
            let source = SourceId(list.position_in("source or table", &names)? as u16);
            // A derived source is refused, because its events come from its parent.
            plan.sources[source].require_own_events().map_err(|why| list.mistake(why))?;
            let (kind, expected_section) = match plan.sources[source].kind {
                SourceKind::Events | SourceKind::Derived(_) => ("source", "events"),
                SourceKind::Table(_) => ("table", "rows"),
                // Such a source has rows, but is declared as a source, so both sections are accepted.
                SourceKind::ChangingRows(..) => ("source", section.name),
            };
            if section.name != expected_section {
                return Err(list.mistake(format!("`{}` is a {kind}; move it to `{expected_section}`", list.name)));
            }

            for item in list.items()? {
                records.push(Self::parse(plan, source, item)?);
            }
        }
        Ok(records)
    }

    fn parse(plan: &Plan, id: SourceId, node: &YamlNode) -> Result<Self, CaseMistake> {
        let source = &plan.sources[id];
        let (special, members): (Vec<_>, Vec<_>) =
            entries(node)?.into_iter().partition(|entry| entry.name.starts_with('$'));
        let [payload, key, headers, timestamp, partition, outcome] = by_keys(
            special,
            "part of a record",
            ["$payload", "$key", "$headers", "$timestamp", "$partition", "$outcome"],
        )?;

        let payload = match (payload, members.first()) {
            (Some(_), Some(member)) => return Err(member.mistake("the record has `$payload`; move this into it")),
            (Some(whole), None) => cell(whole.value),
            (None, _) => payload_of(source, &members),
        };

        let header = |entry: CaseEntry<'_>| (entry.name.to_owned(), bytes(cell(entry.value)));
        let parts = FileRecord {
            is_json: !matches!(payload, TableCell::Text(_)),
            payload: bytes(payload).map(Cow::Owned),
            key: key.and_then(|key| bytes(cell(key.value))).map(Cow::Owned),
            headers: entries_of(headers)?.into_iter().map(header).collect(),
            log_timestamp: timestamp.map(CaseEntry::time).transpose()?,
            partition: partition.map_or(Ok(0), |entry| partition_number(source, entry))?,
            ..FileRecord::default()
        };
        let expected_outcome = outcome.map_or(Ok(ACCEPTED), |entry| entry.one_of("outcome", &outcomes()))?;
        Ok(Self { at: node.at, source: id, parts, expected_outcome })
    }
}

/// Builds a JSON payload. For a table loaded from files, names are normalized as the loader normalizes column names.
fn payload_of(source: &SourcePlan, members: &[CaseEntry<'_>]) -> TableCell<'static> {
    let name = |name: &str| if source.files().is_some() { folded_name(name).collect() } else { name.to_owned() };
    TableCell::Nested(json_object(members.iter().map(|member| (name(member.name), cell(member.value)))).into())
}

fn partition_number(source: &SourcePlan, entry: CaseEntry<'_>) -> Result<u32, CaseMistake> {
    match source.kind {
        SourceKind::Events | SourceKind::Derived(_) => {}
        SourceKind::ChangingRows(..) => {
            return Err(entry.mistake(
                "the changes of a source with `row_key` form a single ordered sequence; remove `$partition`",
            ));
        }
        SourceKind::Table(_) => {
            return Err(entry.mistake("the rows of a table form a single ordered sequence; remove `$partition`"));
        }
    }
    let wrong = |_| entry.mistake(format!("`$partition`: write a whole number from 0 to {}", u16::MAX));
    entry.text()?.parse::<u16>().map(u32::from).map_err(wrong)
}

fn bytes(cell: TableCell<'_>) -> Option<Vec<u8>> {
    (cell != TableCell::Null).then(|| cell.into_text().into_owned().into_bytes())
}

/// All valid values of `$outcome`: accepted, partly used, late, and each reason for a dead letter (a rejected record).
fn outcomes() -> Vec<&'static str> {
    let refused = RecordOutcome::Late.refusal().into_iter().chain(DeadReason::ALL.map(DeadReason::name));
    [ACCEPTED, PARTLY_USED].into_iter().chain(refused).collect()
}
