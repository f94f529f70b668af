//! An undecoded log record.

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::time::Timestamp;

/// One record of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReferenceRecord {
    pub offset: Offset,
    /// CreateTime or append time, depending on the topic's configuration.
    pub log_timestamp: Timestamp,
    /// The header `featuregrid-admit`: lateness does not apply.
    pub admit: bool,
    /// `None` is a tombstone.
    pub payload: Option<Vec<u8>>,
}
