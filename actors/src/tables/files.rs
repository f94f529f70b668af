//! Loads the files of a table. A load has three steps:
//!
//! 1. List the files, and compare their *versions* (hashes of their metadata) with the *ledger*, the loader's stored
//!    list of files. A version of `None` in the ledger means that the file must be read again.
//! 2. *Survey* the files: read and check those that have changed. A file that cannot be loaded gets an *obstacle*.
//! 3. Append the changed rows to the table's log, in *segments*. Each segment ends with the loader's new state, the
//!    *cursor*, which includes the ledger.
//!
//! A *dated* table takes the time of each row from a column, while an *undated* one mirrors the current content of its
//! source. A load *starts over* if the table has a new source, so that no old row is retained.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::limits::TABLE_FILES_MAX;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::table_log::{LoadReport, LoadedFile, PathHash, SourcePosition, TableLedger};
use featuregrid_protocol::time::{Span, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use super::compare::ComparisonRules;
use super::ports::{LoadError, LoaderPorts};
use super::reader_warnings::{has_other_warnings, reader_warnings};
use super::survey::{FileSurvey, SurveyedFile};
use super::ties::{self, TieBreaker};
use super::verdict::{self, FileAcceptance, FileJudge};
use super::writer::SegmentWriter;
use super::{LoadMode, TableLoader, table_of};
use crate::listing::{SourceFile, path_below};

/// How long a file must be unchanged before it is loaded. Writers flush more often than this, and a longer time would
/// delay `sync`.
const QUIET: Span = Span::seconds(2);
/// The limit on warnings about *ties* (rows with the same key and time), which would otherwise hide the other warnings.
pub(super) const TIE_WARNINGS_MAX: usize = 3;

impl SourceFile {
    /// A hash that changes when the file does. The table log stores this hash, so its computation must stay the same.
    fn version(&self) -> u64 {
        xxh3_64(format!("{} {} {} {}", self.bytes, self.modified.0, self.etag, self.name).as_bytes())
    }
}

fn versions(files: &[SourceFile]) -> BTreeSet<u64> {
    files.iter().map(SourceFile::version).collect()
}

impl TableLoader {
    pub(super) fn load_files(&mut self, ports: &impl LoaderPorts, mode: LoadMode) -> Result<(), LoadError> {
        let files = self.list(ports)?;
        let dated = table_of(self.source_plan()).dated;
        let cursor = &self.head.cursor;

        // A dated table without files is an error. If the table is already loaded, the error is returned only at the
        // end, after the ledger has recorded that the files are gone.
        let lacks_files = dated.is_some() && files.is_empty();
        let is_first_load = cursor.first_load.is_none() || self.starts_over();
        if lacks_files && is_first_load {
            return Err(self.no_files_error());
        }
        let listed = versions(&files);

        // Even with an unchanged listing, the ledger can call for a load: a present file must be read again, or the row
        // count of a removed file may include erased rows.
        let is_current = |file: &LoadedFile| if file.is_gone { !file.needs_recount } else { file.version.is_some() };
        let is_loaded = matches!(&cursor.position, SourcePosition::Files(loaded) if *loaded == listed)
            && cursor.ledger.files.values().all(is_current);
        // The modes from `Compare` on compare even unchanged files.
        if is_loaded && !mode.demands_comparison() {
            // No file needs reading, so this normally writes nothing.
            SegmentWriter::new(ports, self).finish_unless_empty()?;
        } else {
            // A fingerprint of the listing, so that a refused one is not read at every poll.
            let fingerprint = listed.iter().fold(0, |all, version| all ^ version);
            self.unless_refused(fingerprint, mode, |this| match dated {
                Some(dated) => this.load_dated(ports, &files, dated, mode),
                None => this.load_undated(ports, &files, mode),
            })?;
        }

        if lacks_files && mode != LoadMode::Prune {
            return Err(self.no_files_error());
        }
        Ok(())
    }

    fn no_files_error(&self) -> LoadError {
        LoadError::Waiting(format!("{} has no files with rows", self.source_plan().origin()))
    }

    fn list(&self, ports: &impl LoaderPorts) -> Result<Vec<SourceFile>, LoadError> {
        let source = self.source_plan();
        let origin = source.origin();
        let listing = ports.files()?;
        let count = listing.files.len();
        if count > TABLE_FILES_MAX {
            return Err(LoadError::Refused(
                format!("{origin} has {count} files; the limit is {TABLE_FILES_MAX}: remove old ones").into(),
            ));
        }
        match listing.incompleteness() {
            Some(why) if table_of(source).dated.is_none() => {
                Err(LoadError::Waiting(format!("{origin} is not complete; {why}")))
            }
            _ => Ok(listing.files),
        }
    }

    /// Whether all files must be compared with the table: on request, or because the ledger cannot tell what differs.
    pub(super) fn compares_all(&self, mode: LoadMode) -> bool {
        let cursor = &self.head.cursor;
        mode.demands_comparison() || cursor.position == SourcePosition::Unknown || cursor.ledger.report.is_none()
    }

    /// Reads the files whose version differs from the ledger, or all files with `reads_all`. Then checks every file,
    /// and sets the obstacle of those that must not be loaded.
    pub(super) fn survey<P: LoaderPorts>(
        &self,
        ports: &P,
        files: &[SourceFile],
        reads_all: bool,
        mode: LoadMode,
    ) -> Result<FileSurvey<P::Sort>, LoadError> {
        let listed_at = ports.now();
        let mut survey = FileSurvey::new(&self.plan, self.source, listed_at, ports.sort()?);
        // A file's *place* is its index in the listing.
        let mut places_read = Vec::new();
        for (place, file) in files.iter().enumerate() {
            let before = self.head.cursor.ledger.files.get(&PathHash::of(&file.name)).filter(|_| !self.starts_over());
            let version = file.version();
            let facts = before.map(|before| before.facts.clone()).unwrap_or_default();
            let name = file.name.clone();
            survey.files.push(SurveyedFile {
                name,
                version,
                modified: Some(file.modified),
                before: before.cloned(),
                facts,
                ..SurveyedFile::default()
            });
            if reads_all || before.is_none_or(|before| before.version != Some(version)) {
                places_read.push(place);
                match survey.read(place, |take| ports.read_file(file, take)) {
                    Err(damage @ LoadError::Refused(_)) => survey.files[place].obstacle = Some(damage),
                    other => other?,
                }
            }
        }

        let source = self.source_plan();
        let origin = &source.origin();
        if let Some(last_change) = places_read.iter().map(|place| files[*place].modified).max() {
            // A modification time in the future must not prolong the wait.
            let versions_after_pause = self.versions_when_quiet(ports, last_change.min(listed_at))?;
            for place in
                places_read.into_iter().filter(|place| !versions_after_pause.contains(&files[*place].version()))
            {
                let why = format!("{} is still being written", path_below(origin, &files[place].name));
                survey.files[place].obstacle = Some(LoadError::Waiting(why));
            }
            // The files of an undated table are one export, which is incomplete while files come or go.
            if table_of(source).dated.is_none() && versions_after_pause.len() != files.len() {
                return Err(LoadError::Waiting(format!("{origin} is still being written")));
            }
        }

        for file in &mut survey.files {
            file.has_other_warnings = has_other_warnings(origin, file, &self.head.cursor.ledger.warnings);
        }
        FileJudge { source, origin, acceptance: self.file_acceptance(mode) }.judge(&mut survey.files);
        Ok(survey)
    }

    /// Waits until `QUIET` after `last_change`, and lists the files again. A new version then reveals a file that is
    /// still being written. The content cannot reveal that, because it may look damaged or complete (trace T9 in
    /// `docs/internals/protocols.md`).
    fn versions_when_quiet(
        &self,
        ports: &impl LoaderPorts,
        last_change: Timestamp,
    ) -> Result<BTreeSet<u64>, LoadError> {
        let quiet_at = last_change + QUIET;
        ports.pause((quiet_at - ports.now()).max(Span(0)))?;
        Ok(versions(&self.list(ports)?))
    }

    /// Whether the user can override a refusal. No override exists during `staging`, a load under definitions that are
    /// not served yet.
    fn file_acceptance(&self, mode: LoadMode) -> FileAcceptance {
        match mode {
            LoadMode::Accept => FileAcceptance::Given,
            _ if self.staging.is_some() => FileAcceptance::Impossible,
            _ => FileAcceptance::Possible,
        }
    }

    /// The files of an undated table are one export, so one that is refused holds up all.
    fn load_undated(
        &mut self,
        ports: &impl LoaderPorts,
        files: &[SourceFile],
        mode: LoadMode,
    ) -> Result<(), LoadError> {
        let FileSurvey { files, rows, .. } = self.survey(ports, files, /* reads_all */ true, mode)?;
        verdict::outcome(&files)?;
        let is_changed =
            files.len() != self.head.cursor.ledger.files.len() || files.iter().any(SurveyedFile::is_changed);
        if !is_changed && !self.compares_all(mode) {
            return self.note_versions(ports, &files);
        }

        let source = self.source_plan().clone();
        let mut ties = TieBreaker::new(&source);
        let rules =
            ComparisonRules { prunes: mode == LoadMode::Prune || self.starts_over(), ..ComparisonRules::default() };
        let mut comparison = self.compare(ports, rows, Some(&mut ties), rules)?;
        count_rows(&mut comparison.report, files.iter());

        let mut writer = self.write_comparison(ports, comparison, mode)?;
        writer.cursor.position = position(&files);
        let ledger = &mut writer.cursor.ledger;
        // Only dated tables use the log offset of an entry.
        ledger.files = files.iter().map(|file| (file.id(), entry(file, 0))).collect();
        note_findings(ledger, &source, &files, &ties);
        writer.finish()
    }

    /// Ends a load that found no changed rows. Only the file versions are updated, which needs no segment.
    pub(super) fn note_versions(&mut self, ports: &impl LoaderPorts, files: &[SurveyedFile]) -> Result<(), LoadError> {
        let mut writer = SegmentWriter::new(ports, self);
        writer.cursor.position = position(files);
        for file in files {
            let version = file.obstacle.is_none().then_some(file.version);
            writer.cursor.ledger.files.entry(file.id()).and_modify(|entry| entry.version = version);
        }
        writer.finish_unless_empty()
    }
}

/// How far the source is loaded: the versions of the files without an obstacle.
pub(super) fn position(files: &[SurveyedFile]) -> SourcePosition {
    SourcePosition::Files(files.iter().filter(|file| file.obstacle.is_none()).map(|file| file.version).collect())
}

/// The ledger entry for a file that is being compared with the table, when the table log ends at `end`.
pub(super) fn entry(file: &SurveyedFile, end: Offset) -> LoadedFile {
    // `since` is where the table log ended when the file got its current rows.
    let since = match &file.before {
        Some(before) if !before.is_gone && !file.has_new_rows() => before.since,
        _ => end,
    };
    LoadedFile {
        folder: file.folder(),
        version: Some(file.version),
        since,
        facts: file.facts.clone(),
        // The number of the table's rows that come from this file.
        versions: file.before.as_ref().map_or(0, |before| before.versions),
        needs_recount: file.before.as_ref().is_some_and(|before| before.needs_recount),
        ..LoadedFile::default()
    }
}

pub(super) fn count_rows<'f>(report: &mut LoadReport, read: impl Iterator<Item = &'f SurveyedFile> + Clone) {
    report.rejected = read.clone().map(|file| file.facts.rejected).sum();
    report.loaded = read.clone().map(|file| file.facts.rows).sum::<u64>() - report.rejected;
    report.incomplete = read.filter_map(|file| file.shape.as_ref()).map(|shape| shape.incomplete_rows).sum();
}

/// Records the ties of a load, and rebuilds the warnings for all files, so that each lasts as long as its cause.
pub(super) fn note_findings(ledger: &mut TableLedger, source: &SourcePlan, files: &[SurveyedFile], ties: &TieBreaker) {
    for (place, file) in (0..).zip(files) {
        let Some(entry) = ledger.files.get_mut(&file.id()) else { continue };
        if file.is_read() {
            // The rows whose keys had been erased before the file was written.
            entry.facts.returned_rows = file.facts.returned_rows;
        }
        // Note whether the file has won a tie against another, and against which one it won only by order.
        entry.hides_rows |= ties.hiding.contains(&place);
        if let Some(loser) = ties.by_order.get(&place) {
            entry.ties_with = Some(files[*loser as usize].id());
        }
    }

    ledger.warnings = file_warnings(ledger, source, files);
}

/// The warnings about an empty source, rejected rows, doubtful CSV values and ties, in this order.
fn file_warnings(ledger: &TableLedger, source: &SourcePlan, files: &[SurveyedFile]) -> Vec<String> {
    let origin = &source.origin();
    let names: BTreeMap<PathHash, &str> = files.iter().map(|file| (file.id(), file.name.as_str())).collect();
    let loaded = files.iter().rev().filter_map(|file| Some((&file.name, ledger.files.get(&file.id())?)));
    let rows: u64 = loaded.clone().map(|(_, entry)| entry.facts.rows).sum();
    let rejected: u64 = loaded.clone().map(|(_, entry)| entry.facts.rejected).sum();

    let empty =
        (rows == 0 && !files.iter().any(|file| file.obstacle.is_some())).then(|| format!("{origin} has no rows"));
    let rejections = loaded.clone().find(|(_, entry)| entry.facts.rejected > 0).map(|(name, _)| {
        let file = path_below(origin, name);
        format!("{rejected} of {rows} rows are rejected, the last in {file}; `featuregrid dlq ls` shows why")
    });
    let mut doubts = verdict::warnings(origin, loaded.clone().map(|(name, entry)| (name, &entry.facts)));
    doubts.extend(reader_warnings(&source.name, origin, files, &ledger.warnings));
    let tied = loaded.filter_map(|(winner, entry)| {
        let loser = names.get(&entry.ties_with?)?;
        Some(ties::warning(source, origin, winner, loser))
    });
    empty.into_iter().chain(rejections).chain(doubts).chain(tied.take(TIE_WARNINGS_MAX)).collect()
}
