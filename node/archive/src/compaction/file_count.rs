//! Estimates the number of history files without listing all of them.

use featuregrid_actors::ports::ObjectKey;
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::history::HistoryStarts;
use featuregrid_protocol::time::{Span, Timestamp};

use crate::catalog::records::record;
use crate::catalog::{days_of, list_day};

/// Counts the files of each source's middle day, and takes that day as typical. Returns `None`, and lists nothing, if
/// the partitions are too young to have `files_min` files at one for each `interval`.
pub async fn estimate_files(
    store: &dyn ObjectStore,
    now: Timestamp,
    interval: Span,
    files_min: u64,
) -> Result<Option<u64>, StoreTimeoutError> {
    let starts: HistoryStarts = record(store, ObjectKey::HistoryStarts).await?.ok().flatten().unwrap_or_default();
    let ages = starts.sources.values().flat_map(|partitions| partitions.values()).map(|start| now - start.day.begin());
    if ages.map(|age| (age.0 / interval.0).max(0) as u64).sum::<u64>() < files_min {
        return Ok(None);
    }

    let mut files = 0;
    for source in starts.sources.keys() {
        let days = days_of(store, source).await?;
        if let Some(middle) = days.get(days.len() / 2) {
            files += (list_day(store, source, *middle).await?.len() * days.len()) as u64;
        }
    }
    Ok(Some(files))
}
