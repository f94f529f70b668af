//! Checks each row of an import by reading it as a backfill will, and passes the usable ones to the sort.
//!
//! An *import* is a set of past events from the user's files. Each row passes two visitors:
//!
//! 1. `BlockChecker` receives the row from the file, and `RowChecker::add` encodes it as it will be stored.
//! 2. `ImportReader` reads the encoded row back into `TrialDecoder`, which finds its event times and problems.
//!
//! A visitor's `record` gets a row with a payload, and its `event` gets a row of a CSV or Parquet file.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, bail};
use featuregrid_actors::decode::{DecodedField, InputReport, RawRecord, RecordDecoder, RecordOutcome};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::import::ImportTable;
use featuregrid_protocol::limits::RECORD_BYTES_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::time::{Timestamp, epoch};
use xxhash_rust::xxh3::xxh3_64;

use super::sort::RowSorter;
use crate::event_files::{
    BlockRows, FileRecord, ImportReader, ImportedRow, RecordBlock, RecordVisitor, RowOfBlock, SharedSchemas,
};
use crate::input::TableNotation;
use crate::schemas::RegistryClient;

/// The number of recent event ids that are checked for duplicates. If rows share ids at all, some are closer together
/// than this.
const RECENT_IDS_MAX: usize = 1 << 16;

#[derive(Clone, Debug)]
pub struct ImportOptions {
    /// [`Timestamp::MIN`] if the import replaces all earlier ones.
    pub from: Timestamp,
    pub until: Timestamp,
    /// Whether `until` is only a limit, and the import ends just after its newest event.
    pub ends_with_files: bool,
    /// Whether the user has chosen `until`, and so expects the files to reach it.
    pub is_until_stated: bool,
    pub skip_invalid: bool,
    /// The approximate limit in bytes for the sort.
    pub memory: usize,
    pub registry: Option<RegistryClient>,
    pub notation: TableNotation,
}

/// Invariant: `rows = imported + before_from + after_until + invalid`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImportCounts {
    pub rows: u64,
    pub imported: u64,
    pub before_from: u64,
    pub after_until: u64,
    pub invalid: u64,
    /// Imported rows in the hour before `until`.
    pub last_hour: u64,
    /// The time of the oldest imported event.
    pub oldest: Option<Timestamp>,
    /// The times of the oldest and the newest valid row, also outside of the interval.
    pub times: Option<(Timestamp, Timestamp)>,
}

pub(super) struct RowChecker<'p> {
    plan: &'p Plan,
    options: &'p ImportOptions,
    reader: ImportReader<'p>,
    trial: TrialDecoder<'p>,
    recent_ids: BTreeSet<u64>,
    /// The distinct column layouts of the CSV and Parquet files.
    pub(super) tables: Vec<ImportTable>,
    pub(super) sorter: RowSorter,
    pub(super) counts: ImportCounts,
}

/// Decodes rows to find their times and their problems.
struct TrialDecoder<'p> {
    plan: &'p Plan,
    decoder: RecordDecoder,
    schemas: SharedSchemas,
    report: InputReport,
    /// The event times of the last row.
    times: Vec<Timestamp>,
    /// Why the last row cannot be used.
    problem: Option<String>,
}

impl<'p> RowChecker<'p> {
    pub(super) fn new(
        plan: &'p Arc<Plan>,
        source: SourceId,
        options: &'p ImportOptions,
        schemas: SharedSchemas,
    ) -> anyhow::Result<Self> {
        // Erased rows are not filtered here but by the node, so that the same files give the same import before and
        // after an erasure.
        let decoder = RecordDecoder::new(Arc::clone(plan), PartitionId::import(source), PartitionPosition::start(0))
            .without_erasures();
        Ok(Self {
            plan,
            options,
            reader: ImportReader::new(plan, source, &[]),
            trial: TrialDecoder {
                plan,
                decoder,
                schemas,
                report: InputReport::default(),
                times: Vec::new(),
                problem: None,
            },
            recent_ids: BTreeSet::new(),
            tables: Vec::new(),
            sorter: RowSorter::new(options.memory).context(NO_SPACE)?,
            counts: ImportCounts::default(),
        })
    }

    pub(super) fn report(&self) -> &InputReport {
        &self.trial.report
    }

    /// The warnings about values that the decoder has rounded.
    pub(super) fn take_rounding(&mut self) -> Vec<String> {
        self.trial.decoder.take_rounding().lines(self.trial.decoder.source_plan())
    }

    pub(super) fn add_block(&mut self, block: &RecordBlock<'_>) -> anyhow::Result<()> {
        block.read(0..block.row_count(), &mut BlockChecker { checker: self, block, table: None })?;
        // Discard the decoder's output, which would otherwise accumulate.
        self.trial.decoder.cut();
        Ok(())
    }

    /// The index of this column layout in `tables`, where it is added if it is new.
    fn table_number(&mut self, header: ImportTable) -> usize {
        if let Some(number) = self.tables.iter().position(|known| *known == header) {
            return number;
        }

        self.tables.push(header);
        self.reader = ImportReader::new(self.plan, self.trial.decoder.partition().source(), &self.tables);
        self.tables.len() - 1
    }

    /// Decodes and counts one row, and passes it to the sorter if it has an event in the imported interval.
    fn add(
        &mut self,
        imported: &ImportedRow<'_>,
        arrival: Option<Timestamp>,
        location: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let Self { trial, counts, options: ImportOptions { skip_invalid, notation, .. }, .. } = self;
        let encoded = imported.encode(arrival)?;
        trial.times.clear();
        // Decoding fills `trial.times` and `trial.problem`. The row's time is not known yet, so `MIN` is a placeholder.
        self.reader.read(&encoded, counts.rows, Timestamp::MIN, location, trial)?;
        counts.rows += 1;

        let mut problem = trial.problem.take();
        if problem.is_none() && encoded.len() > RECORD_BYTES_MAX {
            problem = Some(format!("it has more than {RECORD_BYTES_MAX} bytes"));
        }
        if problem.is_none() && !trial.times.is_empty() {
            problem = notation.arrivals.column().and_then(|column| arrival_problem(column, arrival));
        }
        if !*skip_invalid && let Some(problem) = &problem {
            bail!(ClassifiedError::invalid(format!("{problem}; correct the row, or add --skip-invalid")));
        }
        // A tombstone or an empty list is no mistake, but has no event.
        if problem.is_some() || trial.times.is_empty() {
            counts.invalid += 1;
            return Ok(());
        }
        self.add_valid(&encoded)
    }

    /// Counts the valid row that `trial` has just decoded, and passes it to the sorter unless all its events are
    /// outside the imported interval.
    fn add_valid(&mut self, encoded: &[u8]) -> anyhow::Result<()> {
        let Self { trial, counts, options: ImportOptions { from, until, .. }, .. } = self;
        for &time in &trial.times {
            let (oldest, newest) = counts.times.unwrap_or((time, time));
            counts.times = Some((oldest.min(time), newest.max(time)));
        }

        // A row with several events is sorted by its newest one in the interval.
        let inside = trial.times.iter().copied().filter(|time| (*from..*until).contains(time));
        let Some(time) = inside.clone().max() else {
            match trial.times[0] < *from {
                true => counts.before_from += 1,
                false => counts.after_until += 1,
            }
            return Ok(());
        };

        counts.oldest = inside.chain(counts.oldest).min();
        counts.imported += 1;
        self.sorter.push(time, encoded).context(NO_SPACE)
    }

    /// Rejects a repeated event id if the source explodes a record into several events that share its id. Each row of a
    /// flat file is a separate record, so such rows would be dropped as duplicates.
    fn check_id(&mut self, fields: &[DecodedField<'_>]) -> anyhow::Result<()> {
        let source = self.trial.decoder.source_plan();
        let Some(id_field) = &source.event_id else { return Ok(()) };
        if !source.rows_share_ids() {
            return Ok(());
        }
        // The event id is the last field.
        let Some(id_value) = fields.last() else { return Ok(()) };
        let Some(id) = id_value.text().or_else(|| id_value.key(id_field)) else { return Ok(()) };

        if self.recent_ids.len() == RECENT_IDS_MAX {
            self.recent_ids.clear();
        }
        let is_new = self.recent_ids.insert(xxh3_64(id.as_bytes()));
        if !is_new {
            bail!(ClassifiedError::invalid(format!(
                "an earlier row has the event id `{id}` too, so this one would be a duplicate; export one row for each record, with the list of `explode` in a column, or make the ids unique"
            )));
        }
        Ok(())
    }
}

/// Why the arrival from `column` is unusable. Such a row would silently be known from its own time.
fn arrival_problem(column: &str, arrival: Option<Timestamp>) -> Option<String> {
    let Some(time) = arrival else { return Some(format!("its arrival time `{column}` is missing")) };
    let when = epoch::implausibility(time)?;
    Some(format!("its arrival time `{column}` is {time}, {when}, instead of a time or milliseconds since 1970"))
}

pub(crate) const NO_SPACE: &str = "cannot write a temporary file; set TMPDIR to a folder with space for the events";

/// Passes the rows of one block to a `RowChecker`.
struct BlockChecker<'a, 'p, 'b> {
    checker: &'a mut RowChecker<'p>,
    block: &'a RecordBlock<'b>,
    /// The index of the block's column layout in `RowChecker::tables`, looked up at the first row.
    table: Option<usize>,
}

impl RecordVisitor for BlockChecker<'_, '_, '_> {
    fn record(&mut self, source: SourceId, record: &FileRecord<'_>, location: RowOfBlock<'_>) -> anyhow::Result<()> {
        if record.source(self.checker.plan, source)? != source {
            bail!(ClassifiedError::invalid(
                "the row belongs to another source; import the files of each source separately"
            ));
        }
        self.checker.add(&ImportedRow::of(record), record.arrival, location)
    }

    fn event(
        &mut self,
        _: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        location: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let BlockRows::Table(block) = &self.block.rows else { bail!("the row has neither a payload nor columns") };
        let table = *self.table.get_or_insert_with(|| self.checker.table_number(block.header()));
        self.checker.check_id(fields)?;
        self.checker.add(&ImportedRow::Cells { table, cells: block.cells(location.index) }, record.arrival, location)
    }
}

impl TrialDecoder<'_> {
    /// Reports the outcome of decoding a row, and sets `problem` if the row is invalid or its time is implausible.
    fn judge(&mut self, record: &RawRecord<'_>, outcome: Option<RecordOutcome>, location: RowOfBlock<'_>) {
        let Some(outcome) = outcome else { return };
        self.report.record(&self.decoder, record, outcome, || location.at.to_string());

        // `Dead` means that the row would become a dead letter. Such a row is still accepted if it has passed the time
        // checks and only a view rejects it.
        let is_invalid = matches!(outcome, RecordOutcome::Dead(_)) && !outcome.is_accepted();
        self.problem = if is_invalid {
            let explanation = self.decoder.explainer().explain(record, outcome);
            Some(explanation.map_or_else(|| "it is invalid".to_owned(), InputQuotation::reveal))
        } else {
            self.implausible_time()
        };
    }

    /// Describes the first implausible event time of the last row, if there is one.
    fn implausible_time(&self) -> Option<String> {
        let (time, when) = self.times.iter().find_map(|time| Some((time, epoch::implausibility(*time)?)))?;
        let explanation = self.decoder.explainer().explain_implausible_time();
        Some(explanation.unwrap_or_else(|| format!("its time is {time}, {when}")))
    }
}

impl RecordVisitor for TrialDecoder<'_> {
    fn record(&mut self, source: SourceId, record: &FileRecord<'_>, location: RowOfBlock<'_>) -> anyhow::Result<()> {
        // `|_| 0` would supply a missing offset, but `ImportReader` always sets one.
        let (_, raw) = record.to_raw(self.plan, source, |_| 0)?;
        self.schemas.prepare(&mut self.decoder, record, &raw)?;
        let outcome = self.decoder.record_and_inspect(&raw, |event| self.times.extend(event.event_time));
        // A copied event history contains placeholders for erased records, which have only their event times. These are
        // imported too.
        self.times.extend(self.decoder.erased_times().map(|times| times.newest));
        self.judge(&raw, outcome, location);
        Ok(())
    }

    fn event(
        &mut self,
        source: SourceId,
        record: &FileRecord<'_>,
        fields: &[DecodedField<'_>],
        location: RowOfBlock<'_>,
    ) -> anyhow::Result<()> {
        let (_, event) = record.to_event(self.plan, source, fields, |_| 0)?;
        self.times.extend(event.event_time);
        let outcome = self.decoder.event(&event);
        self.judge(&RawRecord { log_timestamp: event.log_timestamp, ..RawRecord::default() }, outcome, location);
        Ok(())
    }
}
