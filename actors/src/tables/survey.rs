//! Reads the files of a table: sorts their rows, and collects the statistics that decide whether a file is refused.
//!
//! A file may contain keys that were erased. If the file was written before the erasure, their rows are left out. A
//! file that was written afterwards brings the keys back, and such rows are counted as *returned*.

use std::sync::Arc;

use featuregrid_protocol::diagnostics::quotation::InputQuotation;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::table_log::{FileFacts, LoadedFile, PathHash, TableRecord};
use featuregrid_protocol::time::{TimeRange, Timestamp};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ports::{FileShape, LoadError, RecordSort};
use super::spool::{RowEffect, SpooledRecord};
use super::trial::{VersionDecoder, skips_erased};

pub(super) struct FileSurvey<S> {
    /// The files, in listing order.
    pub(super) files: Vec<SurveyedFile>,
    /// The rows, sorted by time if `is_dated`, and otherwise by key. Rows of refused files may be included.
    pub(super) rows: S,
    /// Whether the table takes the time of each row from a column.
    is_dated: bool,
    decoder: VersionDecoder,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SurveyedFile {
    pub(super) name: String,
    /// A hash of the file's metadata.
    pub(super) version: u64,
    /// The modification time, or `None` if erasures do not apply to the file.
    pub(super) modified: Option<Timestamp>,
    /// What the loader recorded about a file of this name in earlier loads.
    pub(super) before: Option<LoadedFile>,
    /// The file's statistics, copied from `before` unless the file was read.
    pub(super) facts: FileFacts,
    /// Set if the file was read to its end.
    pub(super) shape: Option<FileShape>,
    /// Whether reading the file has changed its warnings. Its rows may be the same, as after a stray cell was removed.
    pub(super) has_other_warnings: bool,
    /// The reason for the first rejected row.
    pub(super) first_problem: Option<InputQuotation>,
    /// If the timestamp of the first row looks like a number in another unit, the field definition that would read it.
    pub(super) plausible_time_field: Option<String>,
    /// Why the file is not loaded.
    pub(super) obstacle: Option<LoadError>,
}

impl SurveyedFile {
    pub(super) fn id(&self) -> PathHash {
        PathHash::of(&self.name)
    }

    pub(super) fn folder(&self) -> Option<PathHash> {
        self.name.rsplit_once('/').map(|(folder, _)| PathHash::of(folder))
    }

    /// Whether the file's rows differ from those that were last loaded under its name.
    pub(super) fn has_new_rows(&self) -> bool {
        self.before.as_ref().is_none_or(|before| before.facts.content != self.facts.content)
    }

    /// Whether the table or its warnings may differ from the file.
    pub(super) fn is_changed(&self) -> bool {
        // The loader clears the recorded version of a file that must be compared again. The count of returned rows
        // matters because the same content yields more rows if the file is written again after an erasure.
        let differs =
            |before: &LoadedFile| before.version.is_none() || before.facts.returned_rows != self.facts.returned_rows;
        self.has_new_rows() || self.has_other_warnings || self.before.as_ref().is_some_and(differs)
    }

    /// Whether the file was read completely and may be loaded.
    pub(super) fn is_read(&self) -> bool {
        self.shape.is_some() && self.obstacle.is_none()
    }
}

impl<S: RecordSort> FileSurvey<S> {
    pub(super) fn new(plan: &Arc<Plan>, source: SourceId, now: Timestamp, rows: S) -> Self {
        let is_dated = super::table_of(&plan.sources[source]).dated.is_some();
        Self { files: Vec::new(), rows, is_dated, decoder: VersionDecoder::new(plan, source, now) }
    }

    /// Adds the rows of the file at index `place`, and stores its statistics. `read_rows` must pass each row of the
    /// file to the callback that it receives.
    pub(super) fn read<E>(
        &mut self,
        place: usize,
        read_rows: impl FnOnce(&mut dyn FnMut(TableRecord) -> Result<(), LoadError>) -> Result<FileShape, E>,
    ) -> Result<(), E> {
        let mut facts = FileFacts::default();
        self.decoder.first_problem = None;
        let mut plausible_time_field = None;
        // `skips_erased` is always true, except under a deliberate bug of the simulator.
        let modified = self.files[place].modified.filter(|_| skips_erased());

        let shape = read_rows(&mut |record| {
            // An erasure applies only to files that were written before it.
            let mut is_erased = false;
            if let Some(modified) = modified
                && let Some(erasure) = self.decoder.erasure_of(&record)
            {
                if modified < erasure.request.time {
                    is_erased = true;
                } else {
                    facts.returned_rows += 1;
                }
            }
            let decode = |decoder: &mut VersionDecoder| decoder.decode(record, place as u32);
            // Erased rows still count in the statistics, but no error message may quote them.
            let row = if is_erased { self.decoder.unquoted(decode) } else { decode(&mut self.decoder) };

            facts.rows += 1;
            facts.content = hash_with_row(facts.content, &row);
            match row.effect {
                RowEffect::Nothing => facts.rejected += 1,
                _ if self.is_dated => {
                    if facts.times.is_empty() {
                        plausible_time_field = self.decoder.plausible_time_field();
                    }
                    facts.times.extend(TimeRange::at(row.time));
                }
                _ => {}
            }
            if is_erased { Ok(()) } else { self.push(&row) }
        })?;

        let FileShape { has_schema, has_line_end, has_unclear_backslashes, .. } = shape;
        let file = &mut self.files[place];
        file.facts =
            FileFacts { lacking: shape.lacking.clone(), has_schema, has_line_end, has_unclear_backslashes, ..facts };
        file.shape = Some(shape);
        file.plausible_time_field = plausible_time_field;
        file.first_problem = self.decoder.first_problem.take();
        Ok(())
    }

    /// Adds a record that was loaded earlier, unless it is rejected or its time is before `since`.
    pub(super) fn add_logged(&mut self, record: TableRecord, since: Timestamp) -> Result<(), LoadError> {
        let row = self.decoder.decode(record, SpooledRecord::OF_LOG);
        if row.effect != RowEffect::Nothing && row.time >= since { self.push(&row) } else { Ok(()) }
    }

    fn push(&mut self, row: &SpooledRecord) -> Result<(), LoadError> {
        self.rows.push(if self.is_dated { row.time_order() } else { row.key_order() }, &row.to_bytes())
    }
}

/// Extends the running hash of a file's rows. Rejected rows and deletions have no checksum, so their payload is used.
#[inline]
fn hash_with_row(hash: u64, row: &SpooledRecord) -> u64 {
    match row.effect.checksum() {
        Some(checksum) => xxh3_64_with_seed(&checksum.to_le_bytes(), hash),
        None => xxh3_64_with_seed(row.record.payload.as_deref().unwrap_or_default(), hash),
    }
}
