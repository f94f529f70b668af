//! Finds the times of a dated table that its changed files can affect, so that loading a new day reads only that day's
//! files.
//!
//! A *dated* table takes the time of each row from a column, and a *version* is the row of one key at one time. A load
//! compares the files with the *table log*, the copy of their rows from which all nodes build the table.
//!
//! Added rows affect only their own times. Removed rows need more reading, for two reasons:
//!
//! - Rows with the same key and time are *tied*, and the winner *hides* the others. Removing the winner *uncovers* a
//!   row that may be in an unchanged file.
//! - A version that no file has any more may be *withdrawn*, which replaces it with the key's previous row.
//!
//! The *ledger* records what was loaded from each file, and orders changes by offsets instead of a clock. The `since`
//! of a file is the end of the table log when the file was loaded or disappeared.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::plan::{DatedRows, PathStep, folded_name};
use featuregrid_protocol::table_log::{LoadedFile, LoggedVersions, PathHash, TableLedger};
use featuregrid_protocol::time::{Span, TimeRange, Timestamp, civil, epoch};

use crate::tables::files::entry;
use crate::tables::survey::SurveyedFile;
use crate::tables::{LoadMode, TableLoader};

const DAY: Span = Span::seconds(86_400);
/// The limit on remembered offsets at which a read of the table log may begin. At the limit, every other one is
/// dropped.
const STARTS_MAX: usize = 256;

pub(super) struct LoadScope {
    pub(super) dated: DatedRows,
    /// The times to compare. Versions at other times stay as they are.
    pub(super) times: TimeRange,
    /// Whether all files are compared with the whole table log.
    pub(super) is_whole: bool,
    /// Whether every version that no file has is withdrawn from the table.
    pub(super) prunes: bool,
    /// Whether any file has different rows, or was removed.
    pub(super) has_news: bool,
    /// The files that are gone because their day was exported again.
    pub(super) replaced: BTreeSet<PathHash>,
    /// The files whose versions are counted anew after an erasure.
    pub(super) recounted: BTreeSet<PathHash>,
    /// Whether rows may be removed, so that rows that lost a tie against them become valid again.
    uncovers: bool,
    /// Whether the table log names the files of its rows.
    has_names: bool,
}

impl LoadScope {
    /// Computes the scope, and records in `ledger` which files were added, changed and removed.
    pub(super) fn new(
        loader: &TableLoader,
        ledger: &mut TableLedger,
        files: &[SurveyedFile],
        dated: DatedRows,
        mode: LoadMode,
    ) -> Self {
        let is_whole = loader.compares_all(mode);
        let mut scope = Self {
            dated,
            times: if is_whole { TimeRange::ALL } else { TimeRange::default() },
            is_whole,
            prunes: mode == LoadMode::Prune || loader.starts_over(),
            has_news: is_whole,
            replaced: BTreeSet::new(),
            recounted: BTreeSet::new(),
            uncovers: false,
            has_names: loader.has_ledger(),
        };

        scope.add_listed(ledger, files, loader.head.end);
        scope.add_gone(loader, ledger, files);
        scope.add_recounts(ledger);

        if is_whole {
            reset_version_counts(ledger);
        } else {
            note_start(&mut ledger.versions, loader.head.end);
        }
        scope
    }

    /// Whether all rows of the file are compared with the table.
    pub(super) fn compares(&self, file: &SurveyedFile) -> bool {
        file.is_read() && (self.is_whole || file.is_changed())
    }

    /// Whether an unchanged file must be read, because the table log is not enough to resolve ties with its rows.
    pub(super) fn needs(&self, file: &SurveyedFile) -> bool {
        // A file gets its `shape` when it is read, or an `obstacle` if it cannot be loaded.
        let is_unread = file.shape.is_none() && file.obstacle.is_none();
        let log_resolves_ties = self.has_names && !self.uncovers;
        is_unread && !log_resolves_ties && file.facts.times.overlaps(self.times)
    }

    /// The time from which the versions of the table log are needed.
    pub(super) fn logged_since(&self, logged: &LoggedVersions, now: Timestamp) -> Timestamp {
        // Versions that are dated in the future are always read, because their number is limited.
        let oldest = self.times.oldest.min(now);
        let may_withdraw = self.uncovers && self.has_names;
        // An earlier withdrawal repeats the row before it, and this load may change that row.
        let may_update_withdrawal = logged.newest_withdrawn >= Some(self.times.oldest);
        if !may_withdraw && !may_update_withdrawal {
            return oldest;
        }

        // A withdrawn row is replaced by the row before it, so earlier versions are needed too, unless they have
        // expired.
        self.dated.ttl.map_or(Timestamp::MIN, |ttl| oldest - ttl)
    }

    /// Adds the files of the current listing that are compared. `end` is the end of the table log.
    fn add_listed(&mut self, ledger: &mut TableLedger, files: &[SurveyedFile], end: Offset) {
        let mut compared = BTreeSet::new();
        for file in files {
            if self.compares(file) {
                self.has_news = true;
                self.times.extend(file.facts.times);
                if let Some(before) = ledger.files.insert(file.id(), entry(file, end)) {
                    self.uncover(&before);
                }
                compared.insert(file.id());
            } else if let Some(known) = ledger.files.get_mut(&file.id()) {
                // This `version` is unrelated to rows: it is a hash of the file's metadata. `None` makes the next load
                // read the file again.
                known.version = file.obstacle.is_none().then_some(file.version);
            }
        }

        // Forget the ties with compared files, because the comparison finds them anew.
        for file in ledger.files.values_mut() {
            file.ties_with = file.ties_with.filter(|other| !compared.contains(other));
        }
    }

    /// Marks the files that have disappeared from the listing, and finds those that their folder's new files replace.
    fn add_gone(&mut self, loader: &TableLoader, ledger: &mut TableLedger, files: &[SurveyedFile]) {
        let time_column = loader.source_plan().event_timestamp.path.first().and_then(PathStep::name);
        let folders = contents_by_folder(ledger, files, time_column);
        let listed: BTreeSet<PathHash> = files.iter().map(SurveyedFile::id).collect();
        for (id, file) in ledger.files.iter_mut().filter(|(id, _)| !listed.contains(id)) {
            if !file.is_gone {
                file.is_gone = true;
                self.has_news = true;
                file.version = None;
                file.since = loader.head.end;
                if file.hides_rows {
                    self.uncover(file);
                }
            }
            if let Some(folder) = file.folder
                && let Some(contents) = folders.get(&folder)
                && self.replaces(contents, file)
            {
                self.replaced.insert(*id);
                self.uncover(file);
            }
        }
    }

    /// Schedules a recount for the removed files whose version counts may include erased rows. Files that still exist
    /// are left out: their counts are only corrected when a load finds rows missing, and then compares everything.
    fn add_recounts(&mut self, ledger: &mut TableLedger) {
        for (id, file) in ledger.files.iter_mut().filter(|(_, file)| file.is_gone && file.needs_recount) {
            self.has_news = true;
            self.times.extend(file.facts.times);
            self.recounted.insert(*id);
            file.needs_recount = false;
            file.versions = 0;
            file.facts.returned_rows = 0;
        }
    }

    /// Whether a folder replaces the file `gone`: all its files have arrived since that was removed, and cover the same
    /// date.
    fn replaces(&self, folder: &FolderContents, gone: &LoadedFile) -> bool {
        let has_arrived_later = folder.since >= Some(gone.since);
        if !has_arrived_later || gone.facts.times.is_empty() {
            return false;
        }
        // Files without rows cover a date only if their folder names one: `dt=20260114` does, but `country=DE` does
        // not.
        if folder.times.is_empty() {
            return folder.is_day;
        }

        let date = |time: Timestamp| (time - self.dated.delay).floor(DAY);
        let dates = |times: TimeRange| TimeRange { oldest: date(times.oldest), newest: date(times.newest) };
        dates(folder.times).overlaps(dates(gone.facts.times))
    }

    /// Adds the times of a file whose rows may be removed.
    fn uncover(&mut self, file: &LoadedFile) {
        self.has_news = true;
        self.uncovers = true;
        self.times.extend(file.facts.times);
    }
}

/// Prepares the ledger for a comparison of all files, which counts all versions anew.
fn reset_version_counts(ledger: &mut TableLedger) {
    for file in ledger.files.values_mut() {
        file.versions = 0;
        // *Returned* rows have keys that were erased before the file was written. Only a file with such rows still
        // needs its recount when it is gone.
        if file.facts.returned_rows == 0 {
            file.needs_recount = false;
        }
    }
    ledger.versions = LoggedVersions { are_all_listed: ledger.versions.are_all_listed, ..LoggedVersions::default() };
}

/// The files that one folder has now.
struct FolderContents {
    /// The log offset at which the earliest of the files was loaded, or `None` if one of them is not loaded.
    since: Option<Offset>,
    times: TimeRange,
    /// Whether the folder's path names a date.
    is_day: bool,
}

fn contents_by_folder(
    ledger: &TableLedger,
    files: &[SurveyedFile],
    time_column: Option<&str>,
) -> BTreeMap<PathHash, FolderContents> {
    let mut folders: BTreeMap<PathHash, FolderContents> = BTreeMap::new();
    for file in files {
        let Some(folder) = file.folder() else { continue };
        let since = match ledger.files.get(&file.id()) {
            Some(known) if file.obstacle.is_none() => Some(known.since),
            _ => None,
        };
        let contents = folders.entry(folder).or_insert_with(|| FolderContents {
            since,
            times: TimeRange::default(),
            is_day: names_day(&file.name, time_column),
        });
        // `None` is the minimum, so one file that is not loaded makes the result `None`.
        contents.since = contents.since.min(since);
        contents.times.extend(file.facts.times);
    }
    folders
}

/// Whether the folders of a file set its time column, as in `COLUMN=VALUE`, or spell a date.
fn names_day(file: &str, time_column: Option<&str>) -> bool {
    let (folders, _) = file.rsplit_once('/').unwrap_or_default();
    let mut columns = folders.split('/').filter_map(|folder| Some(folder.split_once('=')?.0));
    let sets_time = columns.any(|column| time_column.is_some_and(|time| folded_name(column).eq(folded_name(time))));
    sets_time || spells_date(folders)
}

/// Whether a path contains a plausible date, such as `2026/01/14` or `dt=20260114`.
fn spells_date(path: &str) -> bool {
    let numbers: Vec<&str> = path.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty()).collect();
    // A date is either three consecutive numbers, or the first eight digits of one.
    let joined = numbers.iter().filter_map(|digits| Some([digits.get(..4)?, digits.get(4..6)?, digits.get(6..8)?]));
    let is_date = |[year, month, day]: [&str; 3]| {
        let time = civil::parse_pattern(&format!("{year}-{month}-{day}"), "%Y-%m-%d", Some("UTC"));
        time.is_some_and(|time| epoch::implausibility(time).is_none())
    };

    numbers.array_windows().copied().chain(joined).any(is_date)
}

/// Records the newest version time before the offset `end`, so that later loads can skip the log before it.
///
/// For example, if no version before offset 500 is newer than Monday, a load of Tuesday reads the log from offset 500.
fn note_start(logged: &mut LoggedVersions, end: Offset) {
    if logged.newest_before.len() >= STARTS_MAX {
        logged.newest_before = std::mem::take(&mut logged.newest_before).into_iter().step_by(2).collect();
    }
    logged.newest_before.insert(end, logged.newest.unwrap_or(Timestamp::MIN));
}

/// An offset before which the table log has no version from `since` on.
pub(super) fn first_offset(logged: &LoggedVersions, since: Timestamp) -> Offset {
    logged.newest_before.iter().rfind(|(_, newest)| **newest < since).map_or(0, |(offset, _)| *offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_a_day_if_it_has_the_timestamp_or_a_date() {
        for day in ["DAY=20467/a", "c=DE/dt=2026-01-14/a", "20260114/a", "y=2026/m=1/d=4/a", "2026-01-14/c=DE/a"] {
            assert!(names_day(day, Some("day")), "{day}");
        }
        for other in ["country=DE/2026-01-14.csv", "y=2026/m=1/a", "shop=12345678/a", "a"] {
            assert!(!names_day(other, Some("day")), "{other}");
        }
    }
}
