//! Deletes single records of a table's partition in the embedded log, which leaves gaps in its offsets.

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::time::Span;
use redb::{Database, ReadableDatabase, ReadableTable};

use super::{META, table, table_name};
use crate::disk::database;

/// The entry of the table `meta` with the shortest retention of tombstones (records that delete a row) that any
/// compaction has used, in microseconds.
const TOMBSTONE_RETENTION: &str = "tombstone_retention";

pub(super) fn tombstone_retention(database: &Database) -> Result<Option<Span>, redb::Error> {
    let meta = database.begin_read()?.open_table(META)?;
    let Some(stored) = meta.get(TOMBSTONE_RETENTION)? else { return Ok(None) };
    let bytes = stored.value().try_into().map_err(|_| redb::Error::Corrupted(TOMBSTONE_RETENTION.to_owned()))?;
    Ok(Some(Span(i64::from_le_bytes(bytes))))
}

/// Returns the number of deleted records. The last record of a partition stays, because it holds the end offset.
pub(super) fn delete(
    database: &Database,
    partition: PartitionId,
    offsets: &[Offset],
    retention: Span,
) -> Result<u64, redb::Error> {
    let shortest = tombstone_retention(database)?.map_or(retention, |earlier| earlier.min(retention));
    let transaction = database.begin_write()?;
    transaction.open_table(META)?.insert(TOMBSTONE_RETENTION, shortest.0.to_le_bytes().as_slice())?;

    let mut rows = transaction.open_table(table(&table_name(partition)))?;
    let last = rows.last()?.map_or(0, |(offset, _)| offset.value());
    let mut deleted = 0;
    for offset in offsets.iter().filter(|offset| **offset < last) {
        if rows.remove(offset)?.is_some() {
            deleted += 1;
        }
    }
    drop(rows);
    database::commit(database, transaction)?;
    Ok(deleted)
}
