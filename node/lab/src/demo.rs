//! Building blocks of demos and load tests: generates records and compares served values with the reference
//! implementation.
//!
//! - `workload`, `producer`: generate and append records.
//! - `session`: generates the reads of a client.
//! - `verify`, `replies`: compare a node's state and recorded replies.

pub mod drift;
pub mod producer;
pub mod replies;
pub mod session;
pub mod verify;
pub mod workload;

use featuregrid_base::log::{EventLog, LogError, NewRecord};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_simulations::workload::GeneratedRecord;

/// Records per append: one commit of the embedded log or one producer batch.
pub const APPEND_RECORDS: usize = 4096;

/// Appends all records to the first source. Returns the next offset of each partition that got records.
pub fn append(
    log: &dyn EventLog,
    records: &mut dyn Iterator<Item = GeneratedRecord>,
) -> Result<OffsetVector, LogError> {
    let mut ends = OffsetVector::default();
    loop {
        let batch: Vec<NewRecord> = records.take(APPEND_RECORDS).map(new_record).collect();
        if batch.is_empty() {
            return Ok(ends);
        }
        for at in log.append(&batch)? {
            let end = ends.0.entry(at.partition).or_default();
            *end = (*end).max(at.offset + 1);
        }
    }
}

fn new_record(record: GeneratedRecord) -> NewRecord {
    let GeneratedRecord { key, log_timestamp, payload, .. } = record;
    NewRecord { source: SourceId(0), key: Some(key), timestamp: log_timestamp, payload, ..NewRecord::default() }
}
