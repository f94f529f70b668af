//! Lists the snapshots of all ranges directly from the object store; `verify` checks their integrity. Read-only, and
//! usable whether or not nodes are running.
//!
//! Each key range has a *manifest*, which lists the files (*parts*) and the offsets of its snapshot.

pub mod verify;

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::manifests::read_latest_manifests;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_protocol::codec::{self, CodecError, StoredRecord};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{OffsetVector, offsets};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::time::Span;
use thiserror::Error;
use tokio::task::JoinSet;

#[derive(Debug, Error)]
pub enum InventoryError {
    /// The object store does not respond.
    #[error(transparent)]
    Unavailable(#[from] StoreTimeoutError),
    /// A manifest does not decode.
    #[error("{0} in {1}: {2}; see docs/operate/recovery.md")]
    Damaged(ObjectKey, String, CodecError),
    /// The store contains no manifests.
    #[error("{0} contains no snapshots; check the bucket and the prefix")]
    Empty(String),
}

/// The stored snapshot of one range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeInventory {
    pub manifest: Manifest,
    /// How long ago the manifest was written, by the store's clock.
    pub age: Span,
}

impl RangeInventory {
    /// The offsets up to which the range is snapshotted.
    #[must_use]
    pub fn offsets(&self) -> OffsetVector {
        offsets(&self.manifest.positions)
    }

    /// The size of the range's snapshot. After a split, this is its share of the parent range's parts.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.manifest.bytes()
    }
}

async fn ranges(store: &dyn ObjectStore) -> Result<Vec<(RangeId, Span)>, InventoryError> {
    let ranges = current_ranges(&list(store, ObjectPrefix::Manifests).await?);
    if ranges.is_empty() { Err(InventoryError::Empty(store.location())) } else { Ok(ranges) }
}

/// All ranges in order, each with the age of its manifest. A range that was split is listed until all its children have
/// manifests.
pub(crate) fn current_ranges(listed: &[ListedObject]) -> Vec<(RangeId, Span)> {
    let mut ranges: Vec<(RangeId, Span)> =
        listed.iter().filter_map(|object| Some((object.key.range()?, object.age))).collect();
    ranges.sort_unstable();

    // A range consists of the keys whose hashes share a prefix of `bits` bits. The ranges with the same `bits` form a
    // *layout*, and each split adds a finer one. Go from the finest layout to the coarsest: a range is replaced if the
    // next finer layout covers all of its keys.
    let mut finer = RangeSet::default();
    let mut replaced = BTreeSet::new();
    let bit_counts: BTreeSet<_> = ranges.iter().map(|(range, _)| range.bits).collect();
    for bits in bit_counts.into_iter().rev() {
        let layout: RangeSet = ranges.iter().map(|(range, _)| *range).filter(|range| range.bits == bits).collect();
        replaced.extend(layout.iter().filter(|range| finer.contains(*range)));
        finer = layout;
    }

    ranges.retain(|(range, _)| !replaced.contains(range));
    ranges
}

/// The snapshots of all ranges, in order. A range without new rows gets the newer offsets that its owner has recorded
/// in its lease object.
pub async fn inventory(store: &Arc<dyn ObjectStore>) -> Result<Vec<RangeInventory>, InventoryError> {
    let (ranges, ages): (Vec<RangeId>, Vec<Span>) = ranges(&**store).await?.into_iter().unzip();
    let mut stored = read_latest_manifests(&**store, &ranges).await?;
    if let Some((key, error)) = stored.undecodable.pop_first() {
        return Err(InventoryError::Damaged(key, store.location(), error));
    }

    let entry = |(range, age)| Some(RangeInventory { manifest: stored.readable.remove(&range)?, age });
    Ok(ranges.into_iter().zip(ages).filter_map(entry).collect())
}

/// Runs `inspect` for every range, `concurrency` at a time, and passes the results to `on_result` in completion order.
async fn each_range<T: Send + 'static, L: Future<Output = Result<T, InventoryError>> + Send + 'static>(
    store: &Arc<dyn ObjectStore>,
    concurrency: usize,
    inspect: impl Fn(Arc<dyn ObjectStore>, RangeId) -> L,
    mut on_result: impl FnMut(T),
) -> Result<(), InventoryError> {
    let mut waiting = ranges(&**store).await?.into_iter();
    let mut tasks = JoinSet::new();
    loop {
        while tasks.len() < concurrency
            && let Some((range, _)) = waiting.next()
        {
            tasks.spawn(inspect(Arc::clone(store), range));
        }

        match tasks.join_next().await {
            None => return Ok(()),
            Some(Ok(result)) => on_result(result?),
            Some(Err(panicked)) => std::panic::resume_unwind(panicked.into_panic()),
        }
    }
}

/// The manifest of a range that was listed.
async fn manifest(store: &dyn ObjectStore, range: RangeId) -> Result<Manifest, InventoryError> {
    let key = ObjectKey::Manifest(range);
    let decoded = match get(store, &key, None).await? {
        Some(object) => codec::decode(&object.bytes),
        None => Err(CodecError::Incomplete(Manifest::NAME)),
    };
    decoded.map_err(|error| InventoryError::Damaged(key, store.location(), error))
}
