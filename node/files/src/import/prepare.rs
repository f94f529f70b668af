//! Prepares an import on the local disk: checks the user's event files, sorts their rows by time, and packs them into
//! compressed files for upload.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail};
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::import::{ImportFile, ImportIndex};
use featuregrid_protocol::limits::IMPORT_FILE_BYTES;
use featuregrid_protocol::plan::{Plan, SourceKind};
use featuregrid_protocol::time::holes::{HOLE_MIN, HoleFinder};
use featuregrid_protocol::time::{Span, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use super::rows::{ImportCounts, ImportOptions, NO_SPACE, RowChecker};
use crate::chunk_file::ChunkFile;
use crate::event_files::{SharedSchemas, SourceFiles, write_frame};
use crate::schemas::OfflineSchemas;

#[derive(Debug)]
pub struct PreparedImport {
    pub index: ImportIndex,
    pub counts: ImportCounts,
    /// The reasons why rows were skipped, and other signs of a mistake in the files.
    pub warnings: Vec<String>,
    /// The packed files.
    content: ChunkFile,
}

impl PreparedImport {
    /// Reads files and folders in the order of their names, and each file once. `progress` gets the number of rows so
    /// far.
    ///
    /// # Errors
    /// A file cannot be read, a row is invalid (the error names file and line), or no row lies in the interval.
    pub fn read(
        plan: &Arc<Plan>,
        source: SourceId,
        mut paths: Vec<PathBuf>,
        options: &ImportOptions,
        mut progress: impl FnMut(u64),
    ) -> anyhow::Result<Self> {
        let schemas = SharedSchemas::offline(OfflineSchemas::new(None, options.registry.clone()));
        let mut checker = RowChecker::new(plan, source, options, schemas.clone())?;
        paths.sort();
        let mut warnings =
            SourceFiles { plan, source, notation: &options.notation, schemas }.read(&paths, |block| {
                checker.add_block(block)?;
                progress(checker.counts.rows);
                Ok(())
            })?;

        warnings.extend(checker.report().lines());
        warnings.extend(checker.take_rounding());
        if let Some(failure) = checker.report().failure().or_else(|| nothing_to_import(&checker.counts, options)) {
            warnings.push(failure);
            bail!(ClassifiedError::invalid(warnings.join("\n")));
        }

        let until = match checker.counts.times {
            Some((_, newest)) if options.ends_with_files => options.until.min(newest + Span::TICK),
            _ => options.until,
        };
        let index = ImportIndex { until, files: Vec::new(), tables: checker.tables };
        let content = ChunkFile::new().context(NO_SPACE)?;
        let mut import = Self { index, counts: checker.counts, warnings, content };

        // An import for an *interval* has a start. Any other import covers all times before `until`.
        let is_interval = options.from > Timestamp::MIN;
        // A *hole* is a suspiciously long time without events, and causes a warning. The stated bounds are added
        // like events, so that a hole at either end is found too.
        let mut holes = hole_finder(is_interval.then(|| options.until - options.from));
        if is_interval {
            holes.add(options.from);
        }

        // The encoded rows of the file that is being packed.
        let mut frames = Vec::new();
        let mut packed_rows = 0;
        let pack = |time, row: &[u8]| {
            holes.add(time);
            import.counts.last_hour += u64::from(time >= until - Span::seconds(3600));
            write_frame(&mut frames, time, row)?;
            packed_rows += 1;
            let is_last_row = packed_rows == import.counts.imported;
            if frames.len() >= IMPORT_FILE_BYTES || is_last_row {
                import.add_file(&std::mem::take(&mut frames), packed_rows, time)?;
            }
            Ok(())
        };
        checker.sorter.finish(pack).context(NO_SPACE)?;

        if is_interval || options.is_until_stated {
            holes.add(options.until);
        }
        if is_interval {
            import.warnings.extend(left_out(&import.counts, options));
        }
        import.warnings.extend(hole_warning(holes));
        Ok(import)
    }

    /// Compresses and appends one file of encoded rows. `end` is the number of rows packed so far, including these.
    fn add_file(&mut self, frames: &[u8], end: u64, newest: Timestamp) -> io::Result<()> {
        let file = zstd::bulk::compress(frames, zstd::DEFAULT_COMPRESSION_LEVEL)?;
        self.content.append(&file)?;
        let first_row = self.index.rows();
        self.index.files.push(ImportFile { first_row, rows: end - first_row, newest, checksum: xxh3_64(&file) });
        Ok(())
    }

    /// The bytes of the file with this number in the index.
    pub fn file(&self, number: usize) -> io::Result<Vec<u8>> {
        self.content.read(number)
    }
}

/// The source with this name, if a cluster at `level` can import into it.
pub fn find_source(plan: &Plan, level: FormatLevel, name: &str) -> Result<SourceId, ClassifiedError> {
    level.require(FormatLevel::IMPORTS, "an import")?;
    find_event_source(plan, name)
}

/// The source with this name, unless it has `row_key`, is a table, or is derived.
pub fn find_event_source(plan: &Plan, name: &str) -> Result<SourceId, ClassifiedError> {
    let source = plan.sources.id_of(name).filter(|id| !plan.sources[*id].has_ended()).ok_or_else(|| {
        ClassifiedError::not_found(format!("there is no source `{name}`; available: {}", plan.sources.names()))
    })?;
    match plan.sources[source].kind {
        SourceKind::ChangingRows(..) => Err(ClassifiedError::invalid(format!(
            "`{name}` has `row_key`, so it gets all its rows from its topic, however old; write a snapshot of them to that topic"
        ))),
        SourceKind::Table(_) => Err(ClassifiedError::invalid(format!(
            "`{name}` is a table, which gets its rows from its topic or its files"
        ))),
        SourceKind::Events | SourceKind::Derived(_) => {
            // `require_own_events` refuses a derived source, with a message that names its parent.
            plan.sources[source].require_own_events().map(|()| source).map_err(ClassifiedError::invalid)
        }
    }
}

/// The error message if no row is imported. `counts.times` spans all valid rows, also those outside the interval.
fn nothing_to_import(counts: &ImportCounts, options: &ImportOptions) -> Option<String> {
    let ImportOptions { from, until, .. } = *options;
    (counts.imported == 0).then(|| match (counts.times, from) {
        (Some((oldest, _)), Timestamp::MIN) => {
            format!("no row is before {until}, because the oldest is at {oldest}; correct --until")
        }
        (Some((oldest, newest)), _) => format!(
            "no row is between {from} and {until}, because the files have events from {oldest} to {newest}; correct the files or the times"
        ),
        (None, Timestamp::MIN) => "the files have no rows with events; check the export".to_owned(),
        (None, _) => {
            "the files have no rows with events; check the export; a new day without events needs no import, because the next --append covers it".to_owned()
        }
    })
}

/// Warns about rows outside the interval. A daily file may contain rows of another day, which may not be in any topic.
fn left_out(counts: &ImportCounts, options: &ImportOptions) -> Option<String> {
    let ImportOptions { from, until, .. } = *options;
    let rows = counts.before_from + counts.after_until;
    (rows > 0).then(|| format!(
        "{rows} rows are not between {from} and {until}, and are not imported; unless another import or the topic has them, import that period with all of its files"
    ))
}

/// `interval` is the length of the imported period, if bounded. In a short period such as one day, half of it already
/// counts as a hole, because that is how a truncated file looks.
fn hole_finder(interval: Option<Span>) -> HoleFinder {
    HoleFinder::new(interval.map_or(HOLE_MIN, |interval| Span(interval.0 / 2).min(HOLE_MIN)))
}

fn hole_warning(finder: HoleFinder) -> Option<String> {
    let holes = finder.finish().holes;
    let (longest, shorter) = holes.split_first()?;
    let others = if shorter.is_empty() { String::new() } else { format!(", and in {} shorter gaps", shorter.len()) };
    Some(format!(
        "the files have no events between {} and {}{others}; if the source had some, values are too low until you import them with --from and --until",
        longest.start, longest.end
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_file_that_ends_in_the_morning_has_a_hole() {
        let warning = |last_minute: i64| {
            let mut finder = hole_finder(Some(HOLE_MIN));
            (0..last_minute).chain([24 * 60]).for_each(|minute| finder.add(Timestamp(minute * 60_000_000)));
            hole_warning(finder)
        };
        let found = warning(5 * 60).unwrap();
        assert!(found.contains("between 1970-01-01T04:59:00Z and 1970-01-02T00:00:00Z;"), "{found}");
        assert_eq!(warning(18 * 60), None);
    }
}
