//! Caches the listings of a source's daily history folders. Each day is listed at most once, for all partitions.
//!
//! A history file is named after its day, its partition and its first offset (`from`). The files of a partition form a
//! *chain*: the footer of each determines the name of the next. Separately, a `HistoryExtent` has the recorded first
//! file (`start`) and the offset up to which files must exist (`end`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::history::HistoryExtent;
use featuregrid_actors::ports::ObjectPrefix;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::bulk::children;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::list;
use featuregrid_protocol::history::{HistoryFileName, HistoryFileStart, UtcDay};
use featuregrid_protocol::ids::Offset;
use futures_util::future::try_join_all;
use tokio::sync::OnceCell;

use super::LISTINGS_MAX;
use crate::ListedHistoryFile;
use crate::merged_file::remove_replaced;

/// The days on which a source may have history files, oldest first. This takes one request for 1,000 days.
pub(crate) async fn days_of(store: &dyn ObjectStore, source: &str) -> Result<Vec<UtcDay>, StoreTimeoutError> {
    Ok(children(store, &ObjectPrefix::history_of(source)).await?.iter().filter_map(ObjectPrefix::day).collect())
}

/// The files of one day, in the order of their names. They include originals that are merged but not deleted yet.
pub(crate) async fn list_day(
    store: &dyn ObjectStore,
    source: &str,
    day: UtcDay,
) -> Result<Vec<ListedHistoryFile>, StoreTimeoutError> {
    let listed = list(store, ObjectPrefix::history_day(source, day)).await?;
    let mut files = Vec::from_iter(listed.into_iter().filter_map(ListedHistoryFile::of));
    files.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(files)
}

/// A file without its source, day and partition. This saves memory: a year of a busy topic has millions of files.
#[derive(Debug)]
struct FileEntry {
    from: Offset,
    last_original: Option<Offset>,
    bytes: u64,
}

/// The files of one day, by partition number.
type DayFiles = BTreeMap<u32, Vec<FileEntry>>;

#[derive(Debug)]
pub(super) struct DayListings {
    store: Arc<dyn ObjectStore>,
    source: String,
    days: BTreeMap<UtcDay, OnceCell<DayFiles>>,
}

impl DayListings {
    pub(super) async fn open(store: &Arc<dyn ObjectStore>, source: &str) -> Result<Self, StoreTimeoutError> {
        let days = days_of(&**store, source).await?.into_iter().map(|day| (day, OnceCell::new())).collect();
        Ok(Self { store: Arc::clone(store), source: source.to_owned(), days })
    }

    /// Lists all days, and returns the partitions that have files.
    pub(super) async fn all_partitions(&self) -> Result<BTreeSet<u32>, StoreTimeoutError> {
        let days: Vec<UtcDay> = self.days.keys().copied().collect();
        let mut partitions = BTreeSet::new();
        for batch in days.chunks(LISTINGS_MAX) {
            for files in try_join_all(batch.iter().map(|day| self.list(*day))).await? {
                partitions.extend(files.keys());
            }
        }
        Ok(partitions)
    }

    async fn list(&self, day: UtcDay) -> Result<&DayFiles, StoreTimeoutError> {
        let request = || async {
            let mut files = DayFiles::new();
            let mut listed = list_day(&*self.store, &self.source, day).await?;
            remove_replaced(&mut listed, |file| Some(&file.name));
            for ListedHistoryFile { name, bytes } in listed {
                let entry = FileEntry { from: name.from, last_original: name.last_original, bytes };
                files.entry(name.partition).or_default().push(entry);
            }
            for entries in files.values_mut() {
                entries.shrink_to_fit();
            }
            Ok(files)
        };
        self.days[&day].get_or_try_init(request).await
    }
}

/// The files of one partition in the folder of one source. A derived source, which adds looked-up fields to the events
/// of a parent source, has a second run in the parent's folder for the events before its own start.
#[derive(Clone, Debug)]
pub(super) struct FileRun {
    listings: Arc<DayListings>,
    partition: u32,
    /// Only files that begin at these offsets belong to the run.
    pub(super) offsets: Range<Offset>,
    /// No file of the run is older than this day; `None` if no bound is known.
    first_day: Option<UtcDay>,
    /// The first file that did not exist when the catalog was opened, if that is known.
    end: Option<HistoryFileStart>,
}

impl FileRun {
    /// `chain_end` is the first missing file that was found by following the chain.
    pub(super) fn new(
        listings: Arc<DayListings>,
        partition: u32,
        extent: &HistoryExtent,
        chain_end: Option<HistoryFileStart>,
    ) -> Self {
        // Only a start at offset 0 bounds the days. Files before a later start may still exist, or may have been
        // restored.
        let first_day = match extent.start {
            Some(start) if start.from == 0 => Some(start.day),
            _ => None,
        };
        // If the chain ends before the recorded end, a file is lost. More files may follow the gap, so the run is left
        // unbounded.
        let end = chain_end.filter(|missing_file| missing_file.from >= extent.end);
        Self { listings, partition, offsets: 0..Offset::MAX, first_day, end }
    }

    pub(super) fn includes(&self, file: HistoryFileStart) -> bool {
        self.offsets.contains(&file.from) && self.end.is_none_or(|end| file < end)
    }

    /// The days that may have files of the run, oldest first.
    pub(super) fn days(&self) -> Vec<RunDay<'_>> {
        let may_have_files = |day: &UtcDay| {
            self.first_day.is_none_or(|first| *day >= first) && self.end.is_none_or(|end| *day <= end.day)
        };
        self.listings.days.keys().copied().filter(may_have_files).map(|day| RunDay { run: self, day }).collect()
    }
}

/// The files of a run on one day.
#[derive(Clone, Copy)]
pub(super) struct RunDay<'a> {
    run: &'a FileRun,
    pub(super) day: UtcDay,
}

impl<'a> RunDay<'a> {
    pub(super) async fn list_all(days: Vec<Self>) -> Result<(), StoreTimeoutError> {
        try_join_all(days.iter().map(|day| day.run.listings.list(day.day))).await.map(drop)
    }

    pub(super) fn is_listed(self) -> bool {
        self.run.listings.days[&self.day].initialized()
    }

    /// The files of this day, oldest first. The day must already be listed.
    pub(super) fn files(self) -> impl DoubleEndedIterator<Item = ListedHistoryFile> + 'a {
        let Self { run, day } = self;
        let included =
            self.entries().iter().filter(move |entry| run.includes(HistoryFileStart { from: entry.from, day }));
        included.map(move |&FileEntry { from, last_original, bytes }| {
            let source = run.listings.source.clone();
            let name = HistoryFileName { source, day, partition: run.partition, from, last_original };
            ListedHistoryFile { name, bytes }
        })
    }

    /// Whether `other` is a later day of the same run and need not be listed, because this day already has a file
    /// beyond the run's offsets.
    pub(super) fn rules_out(self, other: Self) -> bool {
        std::ptr::eq(self.run, other.run)
            && self.day < other.day
            && self.entries().last().is_some_and(|entry| entry.from >= self.run.offsets.end)
    }

    fn entries(self) -> &'a [FileEntry] {
        let Some(files) = self.run.listings.days[&self.day].get() else { unreachable!("the day is listed first") };
        files.get(&self.run.partition).map_or(&[], Vec::as_slice)
    }
}
