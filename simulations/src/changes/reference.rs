//! The expected values. The reference implementation gets each current row as one event, so it never retracts.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use featuregrid_actors::decode::RecordHeaders;
use featuregrid_oracle::{ReferenceError, ReferenceModel, ReferenceRecord};
use featuregrid_protocol::ids::{ControlIndex, Offset, PartitionId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::table_log::TableSegment;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::FeatureReading;

use super::database::{OrderChange, SentChange};
use crate::loaders::header;

const PARTITION: PartitionId = PartitionId(0);

#[derive(Clone)]
pub(super) struct OrderVersion {
    order: u64,
    /// The time from which it counts as happened.
    pub(super) since: Timestamp,
    /// A deletion has no payload.
    pub(super) record: ReferenceRecord,
}

impl fmt::Display for OrderVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = String::from_utf8_lossy(self.record.payload.as_deref().unwrap_or(b"deleted"));
        write!(f, "offset {}: since {}, order {} is {row}", self.record.offset, self.since, self.order)
    }
}

/// In the order of their records.
#[derive(Clone, Default)]
pub(super) struct OrderVersions(pub(super) Vec<OrderVersion>);

impl OrderVersions {
    /// The versions in a file that contains all records of the topic.
    pub(super) fn of_file(sent: &[SentChange]) -> Self {
        let mut versions = Self::default();
        let mut newest = BTreeMap::new();
        for (offset, SentChange { order, change, record }) in (0..).zip(sent) {
            let payload = match change {
                OrderChange::Put(_) => record.raw(offset).payload.map(<[u8]>::to_vec),
                OrderChange::Delete | OrderChange::Tombstone => None,
                OrderChange::Undecodable | OrderChange::Truncate => continue,
            };
            let since = record.timestamp.max(newest.get(order).copied().unwrap_or(Timestamp::MIN));
            newest.insert(*order, since);
            let record = ReferenceRecord { offset, log_timestamp: record.timestamp, admit: true, payload };
            versions.0.push(OrderVersion { order: *order, since, record });
        }
        versions
    }

    /// Adds the versions in a segment, without reading the replaced records.
    pub(super) fn append(&mut self, TableSegment { head, records, .. }: &TableSegment) {
        for (offset, record) in (head.first..).zip(records) {
            let row_key = header(record, RecordHeaders::ROW_KEY);
            let Some(order) = row_key.and_then(|key| key::parts(key).concat().parse().ok()) else { continue };
            let since = header(record, RecordHeaders::FIRST_TIMESTAMP);
            let since = since.and_then(|time| Timestamp::parse(&String::from_utf8_lossy(time)).ok());
            let payload = record.payload.clone();
            let record = ReferenceRecord { offset, log_timestamp: head.load_time, admit: true, payload };
            self.0.push(OrderVersion { order, since: since.unwrap_or(head.load_time), record });
        }
    }

    /// The last visible record of each order.
    pub(super) fn current(&self, is_visible: impl Fn(&OrderVersion) -> bool) -> BTreeMap<u64, &ReferenceRecord> {
        self.0.iter().filter(|version| is_visible(version)).map(|version| (version.order, &version.record)).collect()
    }
}

pub(super) struct ReferenceOrders {
    model: ReferenceModel,
}

impl ReferenceOrders {
    /// `plan` has no `row_key`.
    pub(super) fn new(plan: &Arc<Plan>, rows: BTreeMap<u64, &ReferenceRecord>) -> Self {
        let mut model = ReferenceModel::new();
        model.activate(ControlIndex(0), OffsetVector::default(), Arc::clone(plan));
        for (offset, record) in rows {
            supported(model.push(PARTITION, ReferenceRecord { offset, ..record.clone() }));
        }
        Self { model }
    }

    pub(super) fn read(&mut self, view: &str, key: &[u8], time: Timestamp) -> Vec<FeatureReading> {
        let all = OffsetVector([(PARTITION, Offset::MAX)].into());
        let state = supported(self.model.state_at(ControlIndex(0), &all));
        supported(state.read_as_happened(view, key, time)).readings
    }
}

fn supported<T>(result: Result<T, ReferenceError>) -> T {
    result.unwrap_or_else(|error| unreachable!("{error}"))
}
