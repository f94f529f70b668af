//! Deletes the oldest records of a partition of the embedded log.
//!
//! The last deleted record is replaced by an empty value, the *trim marker*, so that a partition retains its end offset
//! even if all its records are deleted. An older release without trimming can still read the later records. If such a
//! release reads the marker, it reports damage instead of silently skipping the deleted records.

use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use redb::{Database, ReadableDatabase, ReadableTable, TableError};

use super::{layout, table, table_name, truncated};
use crate::disk::database;

pub(super) const MARKER: &[u8] = &[];
/// The total size of the records that one transaction deletes. Pushes wait for the transaction.
const BATCH_BYTES: usize = 1 << 20;

/// The first retained offset of each trimmed partition in the file, which has `partitions` for each source.
pub(super) fn earliest(database: &Database, partitions: u32) -> Result<OffsetVector, redb::Error> {
    let reading = database.begin_read()?;
    let mut earliest = OffsetVector::default();
    // Go through the partitions of source 0, 1 and so on, until a table is missing.
    for partition in (0..).map_while(|at: u32| PartitionId::of(SourceId((at / partitions) as u16), at % partitions)) {
        let rows = match reading.open_table(table(&table_name(partition))) {
            Err(TableError::TableDoesNotExist(_)) => break,
            opened => opened?,
        };
        if let Some((offset, _)) = rows.first()?.filter(|(_, value)| value.value() == MARKER) {
            earliest.0.insert(partition, offset.value() + 1);
        }
    }
    Ok(earliest)
}

/// The offsets of the next batch to delete, which ends before the first record that is needed or too young.
pub(super) fn next_batch(
    database: &Database,
    partition: PartitionId,
    needed_from: Offset,
    cutoff: Timestamp,
) -> Result<Vec<Offset>, redb::Error> {
    let rows = database.begin_read()?.open_table(table(&table_name(partition)))?;
    let mut offsets = Vec::new();
    let mut bytes = 0;
    for row in rows.range(..needed_from)? {
        let (offset, value) = row?;
        let offset = offset.value();
        let value = value.value();
        if value == MARKER {
            continue;
        }
        let (record, _) = layout::decode(offset, value).ok_or_else(|| truncated(partition, offset))?;
        if record.log_timestamp >= cutoff || bytes >= BATCH_BYTES {
            break;
        }
        offsets.push(offset);
        bytes += value.len();
    }
    Ok(offsets)
}

pub(super) fn delete_through(database: &Database, partition: PartitionId, last: Offset) -> Result<(), redb::Error> {
    let transaction = database.begin_write()?;
    let mut rows = transaction.open_table(table(&table_name(partition)))?;
    rows.retain_in(..last, |_, _| false)?;
    rows.insert(last, MARKER)?;
    drop(rows);
    database::commit(database, transaction)
}
