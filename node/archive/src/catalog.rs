//! Finds the history files of a source. The catalog stores nothing: it lists a day when a caller first needs it.
//!
//! A [`SourceHistory`] shows the files that existed when it was opened. The end of each partition is found before
//! anything is listed, so days that are listed at different times still fit together.
//!
//! The files of a partition form a *chain*: the footer of each determines the name of the next. Three kinds of small
//! records say which files must exist. The *bookmark* of a partition points to a recent end of its chain, the
//! *coverage* says how far the history is complete, and the *starts* say where it begins.
//!
//! `records` reads where partitions begin and end, and `extent` detects gaps with that. `days` caches the listings,
//! `cursor` walks through them, and `partition` offers the searches. [`folders`] divides the whole store into parts
//! that fit into memory, and [`starts`] records where partitions begin.

mod cursor;
mod days;
mod extent;
pub mod folders;
mod partition;
pub(crate) mod records;
pub mod starts;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_actors::history::HistoryExtent;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::DamagedObject;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::list;
use featuregrid_protocol::history::{HistoryCoverage, HistoryFileName, HistoryFileStart, HistoryLink, HistoryStarts};
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::import::ReplayedEvents;
use featuregrid_protocol::plan::Plan;
use futures_util::future::try_join_all;

pub use self::cursor::{FileCursor, FooterCursor};
use self::days::{DayListings, FileRun};
pub(crate) use self::days::{days_of, list_day};
pub use self::extent::{MissingRecords, PartitionExtent};
pub use self::partition::{NewestFiles, PartitionHistory};
use self::records::{bookmark, chain_end, record};

/// The maximum number of concurrent requests for small objects and footers, whose cost is latency rather than size.
pub const REQUESTS_MAX: usize = 64;
/// The maximum number of folders that are listed concurrently. The listing of a busy day has several pages.
pub const LISTINGS_MAX: usize = 16;

#[derive(Debug)]
pub struct SourceHistory {
    store: Arc<dyn ObjectStore>,
    name: String,
    /// The partitions by number. A partition without events has no files.
    partitions: BTreeMap<u32, PartitionHistory>,
    /// The records that could not be decoded and were ignored. Without them, a lost file may go unnoticed.
    pub damaged: Vec<DamagedObject>,
}

/// The bookmark of a partition, and the end of the chain of files that follows it. Damage can leave either unknown.
#[derive(Clone, Copy, Default)]
struct MarkedEnd {
    bookmark: Option<HistoryLink>,
    end: Option<HistoryFileStart>,
}

impl SourceHistory {
    /// Opens the history with the stored `name`. `served` is a plan of the cluster that wrote the history, and supplies
    /// the source id under which bookmarks are stored. The plan is optional because a copy of the history may lack the
    /// control log.
    pub async fn open(
        store: &Arc<dyn ObjectStore>,
        name: &str,
        served: Option<&Plan>,
    ) -> Result<Self, StoreTimeoutError> {
        loop {
            if let Some(history) = Self::try_open(store, name, served).await? {
                return Ok(history);
            }
        }
    }

    /// Returns `None` if the history of a partition has begun meanwhile, so that the records do not fit together.
    async fn try_open(
        store: &Arc<dyn ObjectStore>,
        name: &str,
        served: Option<&Plan>,
    ) -> Result<Option<Self>, StoreTimeoutError> {
        let mut history =
            Self { store: Arc::clone(store), name: name.to_owned(), partitions: BTreeMap::new(), damaged: Vec::new() };
        let id = served.and_then(|plan| plan.sources.id_of_stored(name));

        // An end is raised after its files are written, and a start before its files are deleted. So the ends are read
        // before the days are listed, and the starts afterwards.
        let all_coverage: HistoryCoverage = history.or_default(record(&**store, ObjectKey::HistoryCoverage).await?);
        let coverage = all_coverage.sources.get(name);
        let bookmarked = match id {
            Some(id) => history.follow_bookmarks(id).await?,
            None => BTreeMap::new(),
        };
        let listings = Arc::new(DayListings::open(store, name).await?);

        // Without the coverage and the bookmarks, only the file names tell which partitions exist.
        let are_partitions_recorded = coverage.is_some() && id.is_some();
        let mut numbers = if are_partitions_recorded { BTreeSet::new() } else { listings.all_partitions().await? };
        let starts: HistoryStarts = history.or_default(record(&**store, ObjectKey::HistoryStarts).await?);
        let started: Vec<u32> = starts.sources.get(name).into_iter().flat_map(BTreeMap::keys).copied().collect();

        // A start is recorded after the bookmark. If it has none, the bookmark is either lost or newer than the listing
        // above. In the latter case, the first file would pass for lost.
        let is_new = |number: &u32| !bookmarked.contains_key(number);
        if let Some(id) = id
            && started.iter().any(is_new)
            && history.bookmarked_partitions(id).await?.iter().any(|partition| is_new(&partition.number()))
        {
            return Ok(None);
        }

        numbers.extend(bookmarked.keys());
        numbers.extend(coverage.into_iter().flat_map(|coverage| coverage.ends.keys()));
        numbers.extend(started);
        for number in numbers {
            let MarkedEnd { bookmark, end: end_of_chain } = bookmarked.get(&number).copied().unwrap_or_default();
            let replayed = history.replayed_events(number, bookmark, &starts, served).await?;
            let recorded = HistoryExtent {
                start: starts.get(name, number),
                bookmark,
                end: coverage.map_or(0, |coverage| coverage.end(number)),
                is_table: served.zip(id).is_some_and(|(plan, id)| plan.sources.has_table_log(id)),
                replayed,
            };

            // A partition that never had events gets no `FileRun`, because a search in it would list all days.
            let has_begun = bookmarked.contains_key(&number) || recorded.start.is_some();
            // The bookmark and the start could both be lost, so their absence needs confirmation. Either the coverage
            // ends at offset 0, or the starts of this source have survived and do not name the partition.
            let is_confirmed_empty = recorded.end == 0 || starts.sources.contains_key(name);
            let files = if are_partitions_recorded && !has_begun && is_confirmed_empty {
                None
            } else {
                Some(FileRun::new(Arc::clone(&listings), number, &recorded, end_of_chain))
            };

            let extent = PartitionExtent::new(name, number, recorded);
            history.partitions.insert(number, PartitionHistory::new(Arc::clone(store), extent, files));
        }
        Ok(Some(history))
    }

    /// Bounds the offsets and times of the *replayed* events in the deleted history of partition `number`.
    ///
    /// An import (past events uploaded from files) can stand in for deleted history. But the import lacks the old
    /// events that were appended to the log after it, such as replayed dead letters. So the bounds of these events are
    /// stored with the partition's start.
    async fn replayed_events(
        &self,
        number: u32,
        bookmark: Option<HistoryLink>,
        starts: &HistoryStarts,
        served: Option<&Plan>,
    ) -> Result<Option<ReplayedEvents>, StoreTimeoutError> {
        match (starts.get(&self.name, number), bookmark, served) {
            // The partition has begun, but its start is not recorded. Assume the widest bounds.
            (None, Some(bookmark), Some(plan)) => {
                let next = HistoryFileName::original(&self.name, number, bookmark.start());
                starts::unrecorded_replays(&*self.store, plan, &next).await
            }
            _ => Ok(starts.replayed(&self.name, number)),
        }
    }

    /// Like [`Self::open`], for the newest source of this `name`. A derived source that `plan` declares also gets the
    /// files of its parent from before its start. A derived source is a copy of the parent's events with looked-up fields.
    pub async fn open_with_parent(
        store: &Arc<dyn ObjectStore>,
        name: &str,
        plan: &Plan,
        served: Option<&Plan>,
    ) -> Result<Self, StoreTimeoutError> {
        let stored_name = |name| served.map_or(name, |served| served.sources.stored_name(name));
        let mut history = Self::open(store, stored_name(name), served).await?;
        let derived = plan.sources.id_of(name).filter(|id| plan.derivations().derived_sources().contains(id));
        let Some(source) = derived.and_then(|id| plan.source(id)) else { return Ok(history) };
        let mut derivation_starts = source.past.derived.start.clone();
        // A partition that was derived from offset 0 on needs no files of the parent.
        derivation_starts.retain(|_, start| start.next > 0);
        if derivation_starts.is_empty() {
            return Ok(history);
        }

        let parent = Self::open(store, stored_name(source.root_name()), served).await?;
        for (number, start) in derivation_starts {
            let mut partition = history.partition(number);
            partition.inherit(parent.partition(number), start);
            history.partitions.insert(number, partition);
        }
        history.damaged.extend(parent.damaged);
        Ok(history)
    }

    /// The partitions in ascending order of their numbers.
    pub fn partitions(&self) -> impl ExactSizeIterator<Item = &PartitionHistory> {
        self.partitions.values()
    }

    /// The result is empty if the history has never covered the partition.
    #[must_use]
    pub fn partition(&self, number: u32) -> PartitionHistory {
        self.partitions.get(&number).cloned().unwrap_or_else(|| {
            let extent = PartitionExtent::new(&self.name, number, HistoryExtent::default());
            PartitionHistory::new(Arc::clone(&self.store), extent, None)
        })
    }

    async fn bookmarked_partitions(&self, source: SourceId) -> Result<Vec<PartitionId>, StoreTimeoutError> {
        let mut partitions = Vec::new();
        for listed in list(&*self.store, ObjectPrefix::Bookmarks).await? {
            if let ObjectKey::Bookmark(partition) = listed.key
                && partition.source() == source
            {
                partitions.push(partition);
            }
        }
        Ok(partitions)
    }

    async fn follow_bookmarks(&mut self, source: SourceId) -> Result<BTreeMap<u32, MarkedEnd>, StoreTimeoutError> {
        let partitions = self.bookmarked_partitions(source).await?;
        let mut ends = BTreeMap::new();
        for batch in partitions.chunks(REQUESTS_MAX) {
            let followed = try_join_all(batch.iter().map(|partition| self.follow_bookmark(*partition))).await?;
            for (partition, end) in batch.iter().zip(followed) {
                ends.insert(partition.number(), self.or_default(end));
            }
        }
        Ok(ends)
    }

    async fn follow_bookmark(&self, partition: PartitionId) -> records::RecordRead<MarkedEnd> {
        Ok(match bookmark(&*self.store, partition).await? {
            Ok(Some(link)) => {
                let end = chain_end(&*self.store, &self.name, partition, link).await?;
                Ok(Some(MarkedEnd { bookmark: Some(link), end }))
            }
            Ok(None) => Ok(None),
            Err(damaged) => Err(damaged),
        })
    }

    /// Notes a damaged record, and treats it like an absent one.
    fn or_default<T: Default>(&mut self, record: Result<Option<T>, DamagedObject>) -> T {
        match record {
            Ok(record) => record.unwrap_or_default(),
            Err(damaged) => {
                self.damaged.push(damaged);
                T::default()
            }
        }
    }
}
