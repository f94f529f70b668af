//! Finds the records of a table's topic that the embedded log no longer needs, as Kafka's log compaction does.
//!
//! A record is obsolete if a later one in its partition has the same record key, and replaces the same row in every
//! table of the topic. A record that takes values from its previous version replaces nothing.
//!
//! A tombstone is obsolete only if no other record of its row is left. So one compaction removes the deleted versions,
//! and the next removes the tombstone. Obsolete records can thus be removed in any order without reviving a row.
//!
//! For example, a key has versions at the offsets 1 and 4, and a tombstone (a record without a payload) at 7. The first
//! compaction removes 1 and 4. The second finds that the key occurs only at 7, and removes the tombstone.
//!
//! A record that meets `delete_if` is not a tombstone, because other definitions may read it as a row.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::time::Timestamp;
use xxhash_rust::xxh3::Xxh3Default;

use super::spool::{CarriedValues, RowEffect};
use super::trial::VersionDecoder;
use crate::decode::RawRecord;
use crate::schemas::NeededSchema;

/// A hash in place of a key, so that the memory for a row does not depend on the length of its keys.
type KeyDigest = u128;

pub struct TopicCompactor {
    tables: Vec<VersionDecoder>,
    /// The loaders have read the records before these offsets.
    loaded: OffsetVector,
    /// A record is *old* if it is before both this time and `loaded`. Only old records are compacted.
    cutoff: Timestamp,
    /// The last old record for each combination of partition, record key and row keys.
    newest: BTreeMap<KeyDigest, Offset>,
    /// For the same combinations, the later old records that take values from their previous versions.
    dependent: BTreeMap<KeyDigest, Vec<Offset>>,
    /// Whether a record key or a row key occurs in more than one record.
    is_repeated: BTreeMap<KeyDigest, bool>,
    tombstones: Vec<OldTombstone>,
    obsolete: BTreeMap<PartitionId, Vec<Offset>>,
}

struct OldTombstone {
    partition: PartitionId,
    offset: Offset,
    /// The record key, if any, and the row key in each table.
    keys: Vec<KeyDigest>,
}

impl TopicCompactor {
    /// `tables` are all that read the topic, and must be undated (without a time column). Records from `loaded` or
    /// `cutoff` on stay, and so do the versions that they replace.
    #[must_use]
    pub fn new(plan: &Arc<Plan>, tables: &[SourceId], loaded: OffsetVector, cutoff: Timestamp) -> Self {
        Self {
            tables: tables.iter().map(|table| VersionDecoder::new(plan, *table, cutoff)).collect(),
            loaded,
            cutoff,
            newest: BTreeMap::new(),
            dependent: BTreeMap::new(),
            is_repeated: BTreeMap::new(),
            tombstones: Vec::new(),
            obsolete: BTreeMap::new(),
        }
    }

    /// Adds a record. Call it for all records of the topic, in the order of each partition.
    pub fn add<E>(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
        mut get_schema: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        if record.is_erased() {
            return Ok(());
        }

        // The record key, followed by the row key in each table.
        let mut keys = Vec::from_iter(record.key.map(digest));
        let mut effects = Vec::new();
        let mut is_dependent = false;
        for (number, table) in self.tables.iter_mut().enumerate() {
            let row = table.decode_local(record, &mut get_schema)?;
            keys.push(digest((number, row.key)));
            effects.push(row.effect);
            is_dependent |= row.carried == CarriedValues::Lacking;
        }
        for key in &keys {
            self.is_repeated.entry(*key).and_modify(|is_repeated| *is_repeated = true).or_insert(false);
        }

        let is_old = record.offset < self.loaded.get(partition) && record.log_timestamp < self.cutoff;
        let combination = digest((partition.0, &keys));
        if is_old && is_dependent {
            self.dependent.entry(combination).or_default().push(record.offset);
            return Ok(());
        }
        // `Nothing` means that a table rejects the record, which leaves the last good row in force.
        if !is_old || effects.contains(&RowEffect::Nothing) {
            return Ok(());
        }

        if let Some(replaced) = self.dependent.remove(&combination) {
            self.obsolete.entry(partition).or_default().extend(replaced);
        }
        if let Some(replaced) = self.newest.insert(combination, record.offset) {
            self.obsolete.entry(partition).or_default().push(replaced);
        } else if record.payload.is_none() {
            // Only a tombstone that replaces nothing can be the sole record of its row. `finish` checks whether it is.
            self.tombstones.push(OldTombstone { partition, offset: record.offset, keys });
        }
        Ok(())
    }

    /// The offsets of the obsolete records, in ascending order.
    #[must_use]
    pub fn finish(mut self) -> BTreeMap<PartitionId, Vec<Offset>> {
        for OldTombstone { partition, offset, keys } in self.tombstones {
            if !keys.iter().any(|key| self.is_repeated[key]) {
                self.obsolete.entry(partition).or_default().push(offset);
            }
        }
        for offsets in self.obsolete.values_mut() {
            offsets.sort_unstable();
        }
        self.obsolete
    }
}

fn digest(key: impl Hash) -> KeyDigest {
    let mut hasher = Xxh3Default::new();
    key.hash(&mut hasher);
    hasher.digest128()
}

#[cfg(test)]
mod tests;
