//! Lists the files of the event history, together with the records that say which files there must be.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_actors::history::HistoryExtent;
use featuregrid_actors::ports::{ObjectKey, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_protocol::codec::{self, StoredRecord};
use featuregrid_protocol::history::{HistoryBookmark, HistoryCoverage, HistoryLink, HistoryStarts};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::plan::Plan;
use futures_util::{StreamExt as _, stream};

use super::partition::REQUESTS_MAX;
use super::{ListedHistoryFile, PartitionHistory};
use crate::stored::DamagedObject;

#[derive(Debug, Default)]
pub struct HistoryListing {
    /// By the name of the source and the number of the partition. A partition without events has no files.
    sources: BTreeMap<String, BTreeMap<u32, PartitionHistory>>,
    /// The records that were left out. Without them, a lost file may go unnoticed.
    pub damaged: Vec<DamagedObject>,
}

impl HistoryListing {
    /// `served` is a plan of the cluster that wrote the history, which numbers the bookmarks. A copy of the history may
    /// lack the control log.
    pub async fn read(store: &dyn ObjectStore, served: Option<&Plan>) -> Result<Self, StoreTimeoutError> {
        let mut listing = Self::default();
        // An end is raised after its files are written, and a start before its files are deleted. So the ends are read
        // before the files are listed, and the starts afterwards.
        let coverage: HistoryCoverage = listing.keep(record(store, ObjectKey::HistoryCoverage).await?);
        for (source, coverage) in &coverage.sources {
            coverage.ends.iter().for_each(|(number, end)| listing.entry(source, *number).extent.end = *end);
        }
        if let Some(served) = served {
            listing.read_bookmarks(store, served).await?;
        }
        for listed in list(store, ObjectPrefix::History).await? {
            if let ObjectKey::History(name) = listed.key {
                listing.entry(&name.source, name.partition).files.push(ListedHistoryFile { name, bytes: listed.bytes });
            }
        }
        let starts: HistoryStarts = listing.keep(record(store, ObjectKey::HistoryStarts).await?);
        for (source, partitions) in &mut listing.sources {
            let is_table = served.is_some_and(|plan| plan.source_id(source).is_some_and(|id| plan.is_table(id)));
            for (number, history) in partitions {
                history.files.sort_by_key(|file| file.name.start());
                history.extent = HistoryExtent {
                    start: starts.get(source, *number),
                    replayed: starts.replayed(source, *number),
                    is_table,
                    ..history.extent
                };
            }
        }
        Ok(listing)
    }

    /// A partition has a start before its first file, and an end only some time after it.
    async fn read_bookmarks(&mut self, store: &dyn ObjectStore, served: &Plan) -> Result<(), StoreTimeoutError> {
        let starts: HistoryStarts = record(store, ObjectKey::HistoryStarts).await?.ok().flatten().unwrap_or_default();
        let mut known: BTreeSet<(String, u32)> = self.all().map(|it| (it.source.clone(), it.number)).collect();
        for (source, partitions) in &starts.sources {
            known.extend(partitions.keys().map(|number| (source.clone(), *number)));
        }
        let mut requests = Vec::new();
        for (source, number) in known {
            if let Some(partition) = served.source_id(&source).and_then(|id| PartitionId::of(id, number)) {
                requests.push(async move { (source, number, bookmark(store, partition).await) });
            }
        }
        let mut replies = stream::iter(requests).buffered(REQUESTS_MAX);
        while let Some((source, number, bookmark)) = replies.next().await {
            match bookmark? {
                Ok(link) => self.entry(&source, number).extent.bookmark = link,
                Err(damaged) => self.damaged.push(damaged),
            }
        }
        Ok(())
    }

    /// Gives each derived source of `plan` the files of its parent from before its start.
    #[must_use]
    pub fn with_parents(mut self, plan: &Plan) -> Self {
        for source in plan.derived_sources().into_iter().filter_map(|id| plan.source(id)) {
            for (&number, &start) in source.past.derived.start.iter().filter(|(_, start)| start.next > 0) {
                let parent = self.entry(source.import_name(), number).clone();
                self.entry(&source.name, number).inherit(parent, start);
            }
        }
        self
    }

    fn keep<T: Default>(&mut self, record: Result<Option<T>, DamagedObject>) -> T {
        record.map_err(|damaged| self.damaged.push(damaged)).ok().flatten().unwrap_or_default()
    }

    fn entry(&mut self, source: &str, number: u32) -> &mut PartitionHistory {
        let partitions = self.sources.entry(source.to_owned()).or_default();
        partitions.entry(number).or_insert_with(|| PartitionHistory::empty(source, number))
    }

    pub fn all(&self) -> impl Iterator<Item = &PartitionHistory> {
        self.sources.values().flat_map(BTreeMap::values)
    }

    /// In order of their numbers.
    pub fn of_source(&self, source: &str) -> impl Iterator<Item = &PartitionHistory> + use<'_> {
        self.sources.get(source).into_iter().flat_map(BTreeMap::values)
    }

    /// `None` if the history has never covered the partition.
    pub fn of_partition(&self, source: &str, partition: PartitionId) -> Option<&PartitionHistory> {
        self.sources.get(source)?.get(&partition.number())
    }
}

/// A record, `None` if it does not exist, or its damage.
pub(super) type RecordRead<T> = Result<Result<Option<T>, DamagedObject>, StoreTimeoutError>;

pub(super) async fn record<T: StoredRecord>(store: &dyn ObjectStore, key: ObjectKey) -> RecordRead<T> {
    let remedy = match key {
        ObjectKey::HistoryCoverage | ObjectKey::HistoryStarts => "delete it, and the nodes write it again",
        _ => "restore it from a copy of the object store",
    };
    let decoded = get(store, &key, None).await?.map(|object| codec::decode(&object.bytes)).transpose();
    Ok(decoded.map_err(|error| DamagedObject::new(store, key, format!("cannot be read: {error}"), remedy)))
}

async fn bookmark(store: &dyn ObjectStore, partition: PartitionId) -> RecordRead<HistoryLink> {
    let found = record::<HistoryBookmark>(store, ObjectKey::Bookmark(partition)).await?;
    Ok(found.map(|found| found.map(|bookmark| bookmark.link)))
}
